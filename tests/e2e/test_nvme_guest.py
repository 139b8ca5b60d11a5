"""Linux as a tenant's host: its own NVMe/TCP and NFS clients, `bixi volume connect`, and nvme-cli."""

import json
import signal
import time

import pytest

from guest.host import Host, needs_host
from guest.machine import SYSTEMS, Ledger, durable
from harness import free_port, wait_for
from identities import new_account
from machines import CONFLICT, DRY_RUN, joined
from nbd import Nbd
from nvme import Controller, NvmeMachine
from tenants import Caller

pytestmark = [pytest.mark.long, pytest.mark.alone, needs_host, pytest.mark.timeout(1200)]


def tenant_in(guest: Host, server) -> Caller:
    anna = Caller(server, new_account(server))
    guest.sign_in(server.admin, anna.credentials_path)
    return anna


def connect(guest: Host, *arguments) -> dict:
    output = guest.run(f"bixi volume connect {' '.join(arguments)} --output json 2>/tmp/errors || {{ cat /tmp/errors; false; }}")
    return json.loads(output)


def states(guest: Host, name: str = "state") -> list:
    return sorted(guest.run(f"cat /sys/class/nvme/*/{name}").split())


def go_on(guest: Host) -> float:
    """Waits until more changes are durable on each file system. Returns the seconds until the second one."""
    began, before = time.monotonic(), {one: durable(guest.lines(), one) for one in SYSTEMS}
    guest.wait_for("it goes on", lambda lines: all(durable(lines, one) >= before[one] + 2 for one in SYSTEMS))
    took = time.monotonic() - began
    guest.wait_for("it goes on", lambda lines: all(durable(lines, one) >= before[one] + 15 for one in SYSTEMS))
    return took


def test_file_systems_on_three_paths_see_no_error_while_their_owner_is_killed_stopped_and_restarted(tmp_path):
    with joined([NvmeMachine(tmp_path, name) for name in "abc"]) as nodes, Host(tmp_path / "guest") as guest:
        anna, devices = tenant_in(guest, nodes[0]), {}
        for name in SYSTEMS:
            anna.bixi("volume", "create", name, "--size", "512M")
            connected = connect(guest, name)
            assert len(connected["paths"]) == 3
            devices[name] = connected["device"]
            guest.run(f"mkfs.{name} -q {devices[name]}; mkdir /mnt/{name}; mount -o discard {devices[name]} /mnt/{name}")
            guest.spawn(name, f"worker write {name} /mnt/{name} 1 0")

        def owner() -> NvmeMachine:
            wait_for("all paths are back", lambda: states(guest) == ["live"] * 6, pause=0.5)
            nodes[0].wait_whole()
            name = anna.bixi("volume", "status", "ext4")["attached_by"]
            return next(node for node in nodes if node.name == name)

        go_on(guest)
        (node := owner()).kill()
        print(f"after kill -9: {go_on(guest):.1f} s")
        node.start()
        (node := owner()).signal(signal.SIGSTOP)
        print(f"after SIGSTOP: {go_on(guest):.1f} s")
        node.signal(signal.SIGCONT)
        first = owner()
        for node in sorted(nodes, key=lambda node: node is not first):
            node.signal(signal.SIGTERM)
            print(f"after a planned stop: {go_on(guest):.1f} s")
            node.restart()
            owner()
        guest.run("kill $(cat /tmp/ext4.pid /tmp/xfs.pid)")
        wait_for(
            "they are unmounted", lambda: guest.attempt("umount -a -t xfs; ! mountpoint -q /mnt/ext4 || umount /mnt/ext4")[0] == 0
        )
        ledger, written = Ledger(), len(guest.lines())
        ledger.take(guest.lines())
        for name, checker in (("ext4", "e2fsck -fn"), ("xfs", "xfs_repair -n")):
            guest.run(f"bixi volume disconnect {name}")
            device = connect(guest, name)["device"]
            guest.run(
                f"{checker} {device}; echo fsck {name} 0 >/dev/ttyS1; mount {device} /mnt/{name}; worker list {name} /mnt/{name}"
            )
        assert ledger.compare(guest.lines()[written:]) > 20
        guest.check(guest.lines())


def test_connect_and_disconnect_as_people_use_them(tmp_path):
    with joined([NvmeMachine(tmp_path, name) for name in "abcd"]) as nodes, Host(tmp_path / "guest") as guest:
        anna = tenant_in(guest, nodes[0])
        anna.bixi("volume", "create", "db", "--size", "64M")
        anna.write("db", b"old".ljust(512))
        anna.bixi("volume", "snapshot", "db@one")
        guest.run("bixi volume connect db --dry-run", DRY_RUN)
        assert "root" in guest.run("chmod 755 /root; /usr/bin/setpriv --reuid 1000 bixi volume connect db", CONFLICT)
        assert "CHAP" in guest.run("bixi volume connect db --chap", 1)
        assert "address" in guest.run("bixi volume connect db --from 10.9.9.9", 1)
        assert anna.bixi("export", "list")["exports"] == []

        device = guest.run("bixi volume connect db")
        first = connect(guest, "db")
        assert first["device"] == device and len(first["paths"]) == 3
        assert guest.run(f"/sbin/blockdev --getss --getpbsz {device}; cat /sys/block/{device[5:]}/queue/write_cache").split(
            "\n"
        ) == [
            "512",
            "4096",
            "write through",
        ]
        assert states(guest, "ctrl_loss_tmo") + states(guest, "reconnect_delay") == ["off"] * 3 + ["2"] * 3
        assert "exported to guest" in guest.run(
            "hostname other; trap 'hostname guest' EXIT; /usr/bin/unshare -m sh -c "
            "'mount -t tmpfs none /sys/class/nvme-subsystem; bixi volume connect db'",
            CONFLICT,
        )
        guest.run(f"mkfs.ext4 -q -F {device}; mount {device} /mnt; echo kept >/mnt/file; sync")
        anna.bixi("volume", "resize", "db", "--size", "128M")
        wait_for("the device has grown", lambda: guest.run(f"blockdev --getsize64 {device}") == str(128 << 20))
        frozen = guest.run("bixi volume connect db@one")
        assert guest.run(f"blockdev --getro {frozen}; head -c 3 {frozen}; bixi volume disconnect db@one").startswith("1\nold")

        gone = next(node for node in nodes[:0:-1] if node.nvme.replace("127.0.0.1", "10.0.2.2") in first["paths"])
        gone.kill()
        wait_for(
            "its path is replaced", lambda: len(connect(guest, "db")["paths"]) == 3 and states(guest) == ["live"] * 3, pause=1
        )
        assert "in use" in guest.run("bixi volume disconnect db", CONFLICT)
        assert guest.run("cat /mnt/file; umount /mnt; bixi volume disconnect db; ls /sys/class/nvme") == "kept\ndisconnected db"
        assert anna.bixi("export", "list")["exports"] == []


def test_connect_brings_a_host_to_the_nodes_of_the_other_hosts_of_its_volume(tmp_path):
    with joined([NvmeMachine(tmp_path, name) for name in "abcd"]) as nodes, Host(tmp_path / "guest") as guest:
        anna = tenant_in(guest, nodes[0])
        anna.bixi("volume", "create", "db", "--size", "8M")

        def paths() -> set:
            return {path.replace("10.0.2.2", "127.0.0.1") for path in connect(guest, "db", "--shared")["paths"]}

        first, owner = paths(), anna.bixi("volume", "status", "db")["attached_by"]
        left_out = next(node for node in nodes if node.nvme in first and node.name != owner)
        wanted = {node.nvme for node in nodes if node is not left_out}
        nqn = anna.bixi("export", "create", "--volume", "db", "--from", "127.0.0.1")["nvme"]["nqn"]
        others = [Controller(address, nqn, host=host) for address in wanted for host in ("nqn.second", "nqn.third")]
        wait_for("it has their paths", lambda: paths() == wanted, pause=1)
        guest.run("echo shared | dd of=$(bixi volume connect db --shared) conv=fsync")
        assert [path.read(0, 512)[:6] for path in others if path.is_optimized()] == [b"shared"] * 2


def test_connect_names_an_owner_without_the_port(tmp_path):
    nodes = [NvmeMachine(tmp_path, name) for name in "abc"]
    nodes[2].extra = []
    with joined(nodes), Host(tmp_path / "guest") as guest:
        guest.sign_in(nodes[0].admin, nodes[0].credentials_path)
        nodes[0].run("volume", "create", "db", "--size", "1M")
        client = Nbd(nodes[2].nbd).go("db")
        assert (
            "attached by c" in guest.run("bixi volume connect db", CONFLICT) and nodes[0].ask("export", "list")["exports"] == []
        )
        client.disconnect()
        assert "2 of 3 paths" in guest.run("bixi volume connect db")


def test_the_printed_lines_work_with_chap_digests_and_nfs_on_a_newer_kernel(tmp_path):
    nfs_port = free_port()
    with (
        NvmeMachine(tmp_path, "a", "--nfs-addr", f"127.0.0.1:{nfs_port}") as server,
        Host(tmp_path / "guest", has_newer_kernel=True) as guest,
    ):
        server.start()
        anna = tenant_in(guest, server)
        anna.bixi("volume", "create", "db", "--size", "64M")
        printed = guest.run("bixi export create --volume db --from 127.0.0.1 --chap")
        (line,) = [line.replace("sudo", "") for line in printed.splitlines() if "nvme connect" in line]
        other_secret = anna.bixi("export", "create", "--volume", "db", "--from", "::1", "--chap")["nvme"]["chap_secret"]
        for wrong in (line.rpartition(" --dhchap")[0], f"{line.rpartition(' ')[0]} {other_secret}"):
            assert guest.attempt(wrong)[0] != 0
        guest.run(f"{line} --hdr-digest --data-digest")
        wait_for("there is a device", lambda: guest.attempt("test -b /dev/nvme0n1")[0] == 0)
        guest.run(
            "dd if=/usr/local/bin/bixi of=/dev/nvme0n1 bs=1M count=8 oflag=direct; blkdiscard -f -o 4096 -l 4096 /dev/nvme0n1"
        )
        guest.run(
            "nvme smart-log /dev/nvme0; nvme reset /dev/nvme0; cmp -n 4096 /usr/local/bin/bixi /dev/nvme0n1; nvme disconnect-all"
        )
        data = anna.read("db", 1 << 20)
        assert data.startswith(b"\x7fELF") and data[4096:8192] == bytes(4096) and any(data[-65536:])
        wait_for(
            "it is connected again",
            lambda: guest.attempt("head -c 4 $(bixi volume connect db --chap 2>/dev/null)")[1] == "\x7fELF",
        )

        tree = anna.new_tree()
        anna.principal.s3.put_object(Bucket=tree, Key="home/ann/note", Body=b"note")
        made = anna.bixi(
            "export", "create", "--tree", f"{tree}/home/ann", "--from", "127.0.0.1", "--any-port", "--squash", "none"
        )
        options = f"vers=3,tcp,port={nfs_port},mountport={nfs_port},nolock,noacl,addr=10.0.2.2"
        assert (
            guest.run(f"mount -t nfs -o {options} 10.0.2.2:/{made['name']} /mnt; cat /mnt/note; cp /mnt/note /mnt/copy") == "note"
        )
        anna.bixi("export", "delete", made["id"])
        assert "Stale" in guest.run("touch /mnt/late", 1)
        assert anna.principal.s3.get_object(Bucket=tree, Key="home/ann/copy")["Body"].read() == b"note"


def test_a_persistent_volume_is_back_after_a_reboot_and_nvme_cli_gets_true_answers(tmp_path):
    with NvmeMachine(tmp_path) as server, Host(tmp_path / "guest") as guest:
        server.start()
        anna = tenant_in(guest, server)
        anna.bixi("volume", "create", "db", "--size", "64M")
        guest.run("mkdir -p /etc/systemd/system")
        connected = connect(guest, "db", "--persistent")
        device = connected["device"]
        guest.run(f"yes kept | dd of={device} bs=64k count=160 iflag=fullblock oflag=direct")
        smart, namespace = (json.loads(guest.run(f"nvme {page} {device} -o json")) for page in ("smart-log", "id-ns"))
        assert [int(smart[name]) for name in ("host_write_commands", "data_units_written")] == [160, 21]
        assert namespace["nuse"] * 512 == 10 << 20
        guest.run(f"for feature in 1 2 4 5 7 10 11 15; do nvme get-feature {device} -f $feature; done")
        nqn = anna.bixi("export", "show", connected["export"], "--secret")["nvme"]["nqn"]
        discover = f"nvme discover -t tcp -a 10.0.2.2 -s {server.nvme.split(':')[1]}"
        assert nqn not in guest.run(discover) and nqn in guest.run(f"{discover} --hostnqn {nqn}")

        # The guest has no systemd, so the unit's command runs as that would run it, after the kernel has lost its paths.
        unit = "/etc/systemd/system/remote-fs.target.wants/bixi-connect-*"
        boot = f"nvme disconnect-all; eval env -i $(sed -n s/^ExecStart=//p {unit})"
        assert guest.run(f"head -c 4 $({boot} 2>/dev/null)") == "kept"
        guest.run("nvme disconnect-all")
        anna.bixi("export", "delete", anna.bixi("export", "list")["exports"][0]["id"])
        server.wait_detached()
        anna.bixi("volume", "rename", "db", "former")
        anna.bixi("volume", "create", "db", "--size", "64M")
        assert "another volume" in guest.run(boot, 4)
        guest.run("bixi volume disconnect db")
        assert guest.run("find /etc/systemd/system -name 'bixi*'; ls /etc/bixi/volumes") == ""
