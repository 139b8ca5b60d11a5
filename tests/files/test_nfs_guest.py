"""A Linux guest mounts a tree with its kernel's NFS client and by FUSE, and works in both while the server is killed."""

import re

import pytest

from guest import files, prepare
from guest.machine import PATIENCE, Machine
from harness import free_port, program, wait_for
from mounts import Tree
from nfs import Client, NfsServer, status

pytestmark = [pytest.mark.long, pytest.mark.skipif(not prepare.is_there(), reason="no guest is set up: make guest")]


@pytest.mark.timeout(600)
def test_guest_works_by_nfs_and_fuse_through_restarts(tmp_path):
    internal_port = str(free_port())
    flags = ["--nfs-no-root-squash", "--internal-addr", f"127.0.0.1:{internal_port}"]
    with NfsServer(tmp_path, *flags) as server, Tree(server) as tree:
        options = wait_for("the banner", lambda: re.search(r"-o (\S+) .*# Linux", server.log.read_text()))[1]
        ports = {"admin_port": server.admin.split(":")[1], "internal_port": internal_port}
        settings = {"bucket": tree.name, "nfs_options": options, **ports}
        files.write_initramfs(tmp_path / "initramfs", program(), server.credentials_path, settings)
        root = Client(server).mount(f"/{tree.name}")
        guest = Machine(tmp_path / "guest", files.Network(), "files", initramfs=tmp_path / "initramfs")
        try:
            guest.wait_for("it has worked by NFS", lambda lines: ["working", "fuse0"] in lines)
            for name in ("nfs1", "fuse1"):
                # The kill is aimed at the copy: a MKDIR that NFS repeats after a restart may find its own directory.
                nfs, copy = Client(server), f"/{tree.name}/{name}/copy"
                wait_for("it copies", lambda nfs=nfs, copy=copy: status(nfs.mount, copy) == "NOTDIR", PATIENCE, 0.01)
                server.kill()
                server.start()
            nfs = Client(server)
            nfs.create(root, "stop")
            guest.wait_for_word("done")
        finally:
            guest.kill()
            print(guest.tail())
        rounds = b"".join(b"%d\n" % number for number in range(int(guest.lines()[-1][1])))
        assert [nfs.read(nfs.lookup(root, name)) for name in ("nfs.log", "fuse.log")] == [rounds, rounds]
