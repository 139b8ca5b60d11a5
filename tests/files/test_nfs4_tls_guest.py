"""Linux's own NFS client with `xprtsec=tls` and `tlshd`, in a guest, behind a relay that records what passes."""

import concurrent.futures
import re

import pytest

from csi import MANY_WRITERS, Controller, capability
from csi_node import PORT, Node, for_pod
from guest.host import GATEWAY, FileHost, Host, needs_tlshd
from harness import target_dir, wait_for
from identities import new_account, unique
from machines import MIB, issue_certificate, joined
from mounts import Tree, shell
from nfs4 import MovingAddress, NfsMachine
from posix_suites import FSX, PJDFSTEST
from tenants import Caller
from test_nfs4_guest import FAILED_BY_NFS

pytestmark = [pytest.mark.long, pytest.mark.alone, needs_tlshd, pytest.mark.timeout(1200)]

# That of util-linux, which calls mount.nfs. The shell would take its own.
MOUNT = "/bin/mount"
MARK = "marked-for-the-capture"
# So few that connections end all the time, as they otherwise do before a key update.
RECORDS_MAX = 1000


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certs")
    for name in "server", "client":
        issue_certificate(folder / name, GATEWAY, "nfs.test")
    return folder


@pytest.fixture(scope="module")
def address():
    with MovingAddress() as address:
        yield address


def flags(certs, *more) -> tuple:
    return tuple(map(str, ("--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key", *more)))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, address, certs):
    """The first serves the tests. Of the two that serve NFS, only the last ends its connections early."""
    folder, common = tmp_path_factory.mktemp("nodes"), flags(certs, "--nfs-tls", "--nfs-public-addr", f"nfs.test:{address.nfs_port}")
    machines = [NfsMachine(folder, "a", *common), NfsMachine(folder, "b", *common)]
    with joined([*machines, NfsMachine(folder, "c", *common, "--nfs-tls-records", str(RECORDS_MAX))]) as machines:
        yield machines


@pytest.fixture
def server(nodes, address):
    address.move_to(nodes[1])
    address.captured = []
    return nodes[0]


@pytest.fixture(scope="module")
def booted(tmp_path_factory):
    with FileHost(tmp_path_factory.mktemp("guest") / "host", has_tls=True) as guest:
        guest.write("/etc/hosts", f"{GATEWAY} nfs.test")
        yield guest
        guest.check(guest.lines())


@pytest.fixture
def guest(booted, certs):
    booted.start_tlshd(certs / "server.pem")
    yield booted
    print(booted.run("tail /tmp/tlshd.log; umount -l /mnt || true"))


def export(tree: Tree, *more: str) -> dict:
    return tree.run("export", "create", "--tree", tree.name, "--from", "127.0.0.1", "--any-port", "--squash", "none", *more)


def mount_as_printed(guest, tree: Tree, made: dict) -> None:
    printed = tree.server.run("export", "show", made["id"], "--secret")
    guest.run(MOUNT + re.search(r"sudo mount( .* )PLACE", printed)[1] + "/mnt")


@pytest.fixture
def mounted(guest, tree):
    mount_as_printed(guest, tree, export(tree, "--tls"))
    assert "xprtsec=tls" in guest.run("grep /mnt /proc/mounts")


def shows(address, text: str) -> bool:
    assert address.captured
    return any(text.encode() in seen for seen in address.captured)


def test_a_capture_shows_names_contents_and_the_exports_secret_only_without_tls(guest, address, tree):
    for demands_tls in True, False:
        made = export(tree, *["--tls"] * demands_tls)
        mount_as_printed(guest, tree, made)
        guest.run(f"yes body-{MARK} | head -c 200000 >/mnt/name-{MARK}; sync; echo 3 >/proc/sys/vm/drop_caches")
        assert guest.run(f"ls /mnt; tail -n 2 /mnt/name-{MARK} | head -n 1; umount /mnt").split() == [f"name-{MARK}", f"body-{MARK}"]
        assert [shows(address, text) for text in (f"name-{MARK}", f"body-{MARK}", made["name"])] == [not demands_tls] * 3


def test_a_plain_mount_of_an_export_with_tls_is_denied_also_beside_one_with_tls(guest, address, tree):
    made = export(tree, "--tls")
    mount_as_printed(guest, tree, made)
    guest.run("mkdir -p /second; echo kept >/mnt/file")
    # Linux sends the MOUNT call of version 3 in plain text, whatever the options say.
    version_3 = f"vers=3,tcp,nolock,mountproto=tcp,mountport={address.nfs_port}"
    for options in "vers=4.2", version_3, f"{version_3},xprtsec=tls":
        assert "access denied" in guest.run(f"{MOUNT} -t nfs -o port={address.nfs_port},{options} nfs.test:/{made['name']} /second", 32)
    guest.mount(address.nfs_port, export(tree)["name"], "/second")
    assert guest.run("cat /second/file; flock /mnt/file flock -n /second/file true || echo locked; umount /second").split() == ["kept", "locked"]


def test_a_mount_fails_as_the_manual_says_without_a_working_tlshd(guest, address, certs, tree):
    name = export(tree, "--tls")["name"]
    mount = f"{MOUNT} -t nfs -o port={address.nfs_port},vers=4,xprtsec=tls nfs.test:/{name} /mnt"
    guest.start_tlshd(certs / "client.pem")
    assert "access denied by server" in guest.run(mount, 32)
    guest.stop_tlshd()
    assert "No such process" in guest.run(mount, 32)
    assert not shows(address, name)


def test_an_older_kernel_sends_nothing_in_place_of_tls(server, address, tmp_path):
    anna = Caller(server, new_account(server))
    bucket = anna.new_tree()
    name = anna.bixi("export", "create", "--tree", bucket, "--from", "127.0.0.1", "--any-port", "--tls")["name"]
    with FileHost(tmp_path / "host") as guest:
        guest.write("/etc/hosts", f"{GATEWAY} nfs.test")
        guest.sign_in(server.admin, anna.credentials_path)
        mount = f"{MOUNT} -t nfs -o port={address.nfs_port},vers=4,xprtsec=tls nfs.test:/{name} /mnt"
        assert "an incorrect mount option was specified" in guest.run(mount, 32)
        assert "Linux 6.5" in guest.run(f"bixi mount {bucket} /mnt -o tls", 4)
    assert not shows(address, name)


def test_pjdfstest_and_fsx_pass(certs, tree, tmp_path):
    def passed(place: str) -> set:
        return set(re.findall(r"^(\S+)\s+ok$", guest.attempt(f"pjdfstest -c /tmp/pjdfstest.toml -p {place}")[1], re.MULTILINE))

    suites = [str(target_dir() / "suites/bin" / name) for name in ("pjdfstest", "fsx")]
    with FileHost(tmp_path / "host", programs=suites, has_tls=True) as guest:
        users = {"root": 0, "daemon": 1, "bin": 2, "nobody": 65534, "nogroup": 65534}
        guest.write("/etc/passwd", "\n".join(f"{name}:x:{number}:{number}::/root:/bin/sh" for name, number in users.items()))
        guest.write("/etc/group", "\n".join(f"{name}:x:{number}:" for name, number in users.items()))
        guest.write("/etc/hosts", f"{GATEWAY} nfs.test")
        guest.write("/tmp/pjdfstest.toml", PJDFSTEST)
        guest.start_tlshd(certs / "server.pem")
        mount_as_printed(guest, tree, export(tree, "--tls"))
        guest.run("mkdir /local; mount -t tmpfs none /local")
        expected = passed("/local")
        assert len(expected) > 300 and expected - passed("/mnt") <= FAILED_BY_NFS
        for name in "mmap", "holes":
            guest.write(f"/tmp/{name}.toml", FSX[name][1])
            guest.run(f"fsx -f /tmp/{name}.toml -N 300 -S 1 -P /tmp /mnt/{name}")
        assert guest.run("cd /mnt; md5sum holes mmap") == shell(tree.mount().path, "md5sum holes mmap").strip()
        guest.check(guest.lines())


def test_programs_notice_nothing_when_connections_end_before_a_key_update(nodes, guest, mounted, address, tree):
    address.move_to(nodes[2])
    address.captured = []
    guest.run("head -c 48000000 /dev/urandom >/tmp/large; dd if=/tmp/large of=/mnt/large bs=1M conv=fsync")
    guest.run("echo 3 >/proc/sys/vm/drop_caches; cmp /tmp/large /mnt/large; rm /tmp/large")
    guest.run("cd /mnt; for n in $(seq 150); do mkdir $n; mv $n moved; rmdir moved; done")
    assert len(address.captured) >= 2 * 5


def test_a_writer_keeps_its_lock_through_a_failover(nodes, guest, mounted, address, tree):
    script = f"exec 3>>/mnt/log; flock 3; until [ -e /tmp/stop ]; do echo {MARK} | dd conv=fsync status=none >&3; echo >>/tmp/rounds; done"
    guest.run("rm -f /tmp/stop; touch /tmp/rounds")
    local = tree.mount().path

    def rounds() -> int:
        return int(guest.run("wc -l </tmp/rounds"))

    def goes_on() -> None:
        before = rounds()
        wait_for("the guest writes", lambda: writer.done() or rounds() >= before + 5, pause=0.5)
        assert not writer.done(), writer.result()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(guest.run, script)
        try:
            goes_on()
            nodes[1].kill()
            address.move_to(nodes[2])
            goes_on()
            assert shell(local, "flock -n log true || echo locked").strip() == "locked"
        finally:
            guest.run("touch /tmp/stop")
            nodes[1].kill()
            nodes[1].start()
    writer.result()
    assert (local / "log").read_text().split() == [MARK] * rounds() and not shows(address, MARK)


def test_bixi_mount_uses_tls_and_says_what_is_missing(server, guest, address, certs):
    anna = Caller(server, new_account(server))
    bucket = anna.new_tree()
    guest.sign_in(server.admin, anna.credentials_path)
    mount = f"bixi mount {bucket} /mnt --daemon -o tls"

    guest.run(f"{mount}; echo {MARK} >/mnt/file; grep ' /mnt nfs4 .*xprtsec=tls' /proc/mounts")
    assert [one["tls"] for one in anna.bixi("export", "list")["exports"]] == [True]
    assert guest.run("cat /mnt/file; umount /mnt") == MARK and not shows(address, MARK)
    wait_for("the export is gone", lambda: not anna.bixi("export", "list")["exports"])

    guest.start_tlshd(certs / "client.pem")
    assert "must trust the server's certificate" in guest.run(mount, 4)
    guest.stop_tlshd()
    assert "tlshd, which is not running" in guest.run(mount, 4)
    assert anna.bixi("export", "list")["exports"] == []


def test_bixi_mount_shows_a_certificate_where_the_port_demands_one(guest, certs, tmp_path):
    with NfsMachine(tmp_path, "d") as server:
        server.extra += ["--nfs-public-addr", f"{GATEWAY}:{server.nfs_port}"]
        server.start()
        anna = Caller(server, new_account(server))
        mount = f"bixi mount {anna.new_tree()} /mnt --daemon"
        guest.sign_in(server.admin, anna.credentials_path)
        assert "its server needs --nfs-tls" in guest.attempt(f"{mount} -o tls")[1]

        server.extra += flags(certs, "--nfs-tls", "--nfs-client-ca", certs / "client.pem")
        server.restart()
        assert "a certificate that --nfs-client-ca accepts" in guest.run(mount, 4)
        guest.start_tlshd(certs / "server.pem", certs / "client")
        assert guest.run(f"{mount}; echo kept >/mnt/file; grep -o xprtsec=mtls /proc/mounts; cat /mnt/file; umount /mnt").split()[-2:] == ["xprtsec=mtls", "kept"]
        wait_for("the export is gone", lambda: not anna.bixi("export", "list")["exports"])


@pytest.mark.parametrize("has_tls", [True, False], ids=["newer kernel", "older kernel"])
def test_a_claim_of_a_class_with_tls_is_mounted_only_inside_tls(server, address, certs, tmp_path, has_tls):
    anna, shared = Caller(server, new_account(server)), capability("", MANY_WRITERS)
    order = {"name": unique("pvc"), "capacity_range": {"required_bytes": MIB}, "volume_capabilities": [shared]}
    with Controller(anna, tmp_path) as controller, Host(tmp_path / "guest", ports=[PORT], has_tls=has_tls) as guest:
        guest.write("/etc/hosts", f"{GATEWAY} nfs.test")
        volume = controller("CreateVolume", **order, parameters={"type": "files", "anyPort": "true", "tls": "true"})["volume"]
        node = Node(guest, anna, controller)
        staging = node.staging(volume["volume_id"], shared, volume_context=volume["volume_context"])
        code, message = node.refusal("NodeStageVolume", **staging)
        assert code == "FAILED_PRECONDITION" and ("tlshd, which is not running" if has_tls else "Linux 6.5") in message
        if has_tls:
            guest.start_tlshd(certs / "server.pem")
            downgraded = staging | {"volume_capability": shared | {"mount": {"mount_flags": ["nfsvers=3"]}}}
            assert node.refusal("NodeStageVolume", **downgraded)[0] == "INVALID_ARGUMENT"
            node("NodeStageVolume", **staging)
            node("NodePublishVolume", **for_pod(staging, "/mnt/pod"))
            assert guest.run(f"echo {MARK} >/mnt/pod/file; sync; cat /mnt/pod/file") == MARK and not shows(address, MARK)
            node("NodeUnpublishVolume", volume_id=volume["volume_id"], target_path="/mnt/pod")
            node.release(staging)
