"""What Bixi tells an operator, beside what then happens. Dead and missing disks are in tests/faults."""

import contextlib
import re
import subprocess
import xml.etree.ElementTree

import pytest

from harness import noise, stays, wait_for
from machines import FAILED, MIB, FileSystem, Machine, Objects, cluster_of, get, needs_loop_devices
from nbd import Nbd
from signs import assert_same_words, frozen


def may_stop(asked: Machine, name: str) -> set:
    """The answers of `safe-to-remove`, of `node list` and of the console's list."""
    row = next(line.split() for line in asked.run("node", "list").splitlines() if line.split()[0] == name)
    is_safe = asked.command("safe-to-remove", "node", name).returncode == 0
    return {is_safe, {"yes": True, "no": False}[row[-1]], asked.machines()[name]["may_stop"]}


@pytest.mark.long
def test_without_a_quorum_no_node_is_ready_and_only_those_that_answer_are_shown_working(tmp_path):
    def shown() -> dict:
        return {
            name: (one["answering"], one["level"] == "trouble", {disk["state"] for disk in one["disks"]})
            for name, one in a.machines().items()
        }

    with cluster_of(tmp_path, "abcd") as (a, b, c, d):
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        wait_for("all are shown", lambda: shown() == dict.fromkeys("abcd", (True, False, {"in"})), pause=0.3)
        b.kill()
        with frozen(c):
            wait_for("none is ready", lambda: a.readiness() == d.readiness() == (503, 503), patience=30)
            assert get(a.admin, "/health/live")[0] == get(d.s3, "/health/live")[0] == 200
            expected = dict.fromkeys("ad", (True, False, {"in"})) | dict.fromkeys("bc", (False, True, {"silent"}))
            wait_for("the dead are shown dead", lambda: shown() == expected, pause=0.3)
            assert not any(one["may_stop"] for one in a.machines().values())
        wait_for("they are ready again", lambda: a.readiness() == c.readiness() == d.readiness() == (200, 200))
        objects.check(d)


@pytest.mark.long
def test_a_node_stays_ready_while_another_is_down_and_nobody_writes(tmp_path):
    with cluster_of(tmp_path, "abcd") as machines:
        leader = next(one for one in machines if one.name == machines[0].status()["meta"]["leader"])
        others = [one for one in machines if one is not leader]
        leader.kill()
        Objects(others[0]).put("first")
        wait_for("the others are ready", lambda: all(one.readiness() == (200, 200) for one in others))
        stays("they are ready", lambda: all(one.readiness() == (200, 200) for one in others), 12)


@pytest.mark.long
@pytest.mark.parametrize(
    "names, dirs, redundancy",
    [("abc", 1, "copies:3"), ("abcd", 1, "copies:3"), ("abc", 1, "ec:2+1"), ("abc", 1, "ec:4+2"), ("abc", 2, "ec:4+2")],
)
def test_a_node_may_stop_exactly_if_writes_go_on_without_it(tmp_path, names, dirs, redundancy):
    with cluster_of(tmp_path, names, dirs, redundancy) as (a, _, c, *_):
        objects = Objects(a).put("first")

        def agreed() -> set:
            chunks = a.status()["chunks"]
            answers = may_stop(a, "c")
            return chunks["survives_losses"] and not chunks["degraded"] and not chunks["counting"] and len(answers) == 1 and answers

        (answer,) = wait_for("the answers agree", agreed, pause=0.5)
        reason = a.run("safe-to-remove", "node", "c", code=0 if answer else FAILED)
        assert c.stop() == 0
        a.wait_disks("c", "silent")
        objects.check()
        assert objects.takes_a_write() == answer, reason
        assert answer or "writ" in reason.lower(), reason


@pytest.mark.long
def test_a_node_that_writes_need_may_not_stop(tmp_path):
    with cluster_of(tmp_path, "abc", redundancy="copies:2") as (a, _, _), Machine(tmp_path, "d") as d:
        [own] = [one["disk"] for one in a.status()["disks"] if one["node"] == "a"]
        a.run("disk", "set", str(own), "--metadata-only")
        Objects(a).put("first")
        a.wait_whole(losses=1)
        wait_for("all say no", lambda: may_stop(a, "c") == {False}, pause=0.3)
        assert "writ" in a.run("safe-to-remove", "node", "c", code=FAILED).lower()
        d.join(a)
        d.start()
        wait_for("all say yes", lambda: may_stop(a, "c") == {True}, pause=0.3)


def test_stored_counts_what_volumes_have_written(tmp_path):
    def stored() -> int:
        return server.api("overview")["room"]["stored_bytes"]

    with Machine(tmp_path) as server:
        server.start()
        for number in range(4):
            server.run("volume", "create", f"v{number}", "--size", "1G")
            server.write_volume(f"v{number}", noise(str(number), MIB))
        server.wait_detached()
        wait_for("4 MiB are stored", lambda: 4 * MIB <= stored() < 6 * MIB, patience=30, pause=0.3)
        assert re.search(r"\b[45](\.\d+)? MiB", server.run("status"))
        server.run("volume", "snapshot", "v0@s")
        server.run("volume", "clone", "v0@s", "clone")
        Objects(server).server.client().put_object(Bucket="bucket", Key="key", Body=noise("key", 3 * MIB))
        wait_for("objects count beside them, and a clone does not", lambda: 7 * MIB <= stored() < 9 * MIB, patience=30, pause=0.3)
        guest = Nbd(server.nbd).go("v1")
        guest.write(MIB, noise("attached", 5 * MIB))
        wait_for("an attached volume counts", lambda: 12 * MIB <= stored() < 14 * MIB, patience=30, pause=0.3)
        guest.disconnect()
        server.wait_detached()
        wait_for("it counts once when it is detached", lambda: 12 * MIB <= stored() < 14 * MIB, patience=30, pause=0.3)


@pytest.mark.long
def test_three_machines_at_one_copy_are_told_so_and_the_remedy_ends_it(tmp_path):
    with cluster_of(tmp_path, "ab", redundancy=None) as (a, b), Machine(tmp_path, "c") as c:
        objects = Objects(a).put("first")
        wait_for("both are known", lambda: len(a.machines()) == 2)
        assert ("one_copy", None) not in a.findings()
        c.join(a)
        c.start()
        finding = a.api.finding("one_copy", level="care")
        assert_same_words(a, finding)
        (remedy,) = re.findall(r"`bixi (cluster set-redundancy copies:3)`", finding["remedy"]["text"])
        a.run(*remedy.split())
        a.api.resolved("one_copy")
        a.wait_whole(losses=2)
        wait_for("three replicas answer", lambda: a.replicas() == (3, 3), pause=0.3)
        a.kill()
        objects.check(b)


@needs_loop_devices
@pytest.mark.long
def test_one_copy_is_reported_for_three_file_systems_but_not_for_three_directories_on_one(tmp_path):
    with contextlib.ExitStack() as stack:
        mounts = [stack.enter_context(FileSystem(tmp_path / f"mount{number}")) for number in range(2)]
        server = stack.enter_context(Machine(tmp_path, dirs=3, extra=("--redundancy", "copies:1")))
        server.start()
        Objects(server).put("first")
        server.run("disk", "add", mounts[0].path)
        server.api.until("overview", lambda overview: overview["safety"]["disks"] == 2)
        assert ("one_copy", None) not in server.findings()
        server.run("disk", "add", mounts[1].path)
        server.api.finding("one_copy")


def test_the_printed_lines_let_a_guest_write_through_a_restart(tmp_path):
    with Machine(tmp_path) as server:
        server.start()
        server.run("volume", "create", "vm", "--size", "8M")
        printed = server.run("volume", "status", "vm")
        disk = xml.etree.ElementTree.fromstring(re.search(r"<disk .*</disk>", printed)[0])
        assert disk.find("source/reconnect").attrib == {"delay": "60"}
        drive = re.search(r"-drive (\S+)", printed)[1].split(",")
        assert "reconnect-delay=60" in drive
        # The others are about the guest's side of the disk.
        options = ",".join(option for option in drive if not option.startswith(("if=", "cache=")))
        writes = [word for block in range(40) for word in ("-c", f"write -P {block + 1} {block * 4}k 4k", "-c", "sleep 50")]
        with subprocess.Popen(["qemu-io", "--image-opts", options, *writes], stdout=subprocess.PIPE, text=True) as guest:
            wait_for("it is attached", lambda: server.ask("volume", "status", "vm")["attached_by"])
            assert server.stop() == 0 and guest.poll() is None
            server.start()
            said = guest.communicate(timeout=100)[0]
        assert said.count("wrote 4096/4096") == 40, said
        assert server.read_volume("vm", 40 * 4096) == b"".join(bytes([block + 1]) * 4096 for block in range(40))


@pytest.mark.long
@needs_loop_devices
def test_a_volume_from_before_set_redundancy_is_named_as_the_cause_of_one_copy(tmp_path):
    with FileSystem(tmp_path / "b"), FileSystem(tmp_path / "c"), cluster_of(tmp_path, "abc", redundancy=None) as (a, _, _):
        (image := tmp_path / "image").write_bytes(noise("image", MIB))
        a.run("volume", "import", image, "early")
        a.run("cluster", "set-redundancy", "copies:3")
        wait_for("the status names volumes", lambda: a.command("status", text=True).stdout.count("`bixi volume list`") == 2, pause=0.3)
        a.run("volume", "snapshot", "early@last")
        a.run("volume", "export", "early@last", "--out", copy := tmp_path / "copy")
        a.run("volume", "import", copy, "late")
        a.run("volume", "delete", "early", "--keep-days", "0", "--yes")
        a.wait_whole(losses=2)


@pytest.mark.long
def test_what_is_stored_after_set_redundancy_has_the_new_one(tmp_path):
    with cluster_of(tmp_path, "abc", redundancy=None) as (a, b, c):
        a.run("cluster", "set-redundancy", "copies:3")
        objects = Objects(b).put("first")
        assert a.status()["chunks"]["survives_losses"] == 2
        b.kill()
        objects.check(c)
