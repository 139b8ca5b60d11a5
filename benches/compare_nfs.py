"""Times Linux's NFS client against Bixi with versions 3 and 4.2, and against nfs-ganesha if it is on PATH, in turns.

The client runs in an emulated guest, which takes most of the time, so the table also has the processor time of each server.
Bixi keeps three copies. Ganesha exports a directory of the same disk, and keeps one. It needs root.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import shutil
import socket
import statistics
import subprocess
import tempfile
import time

import tables

from guest.host import FileHost
from harness import free_port, wait_for
from nfs import NfsServer

PREPARE = """mount -t tmpfs none /tmp; cd /tmp; head -c 8388608 /dev/urandom >part; for n in $(seq 16); do cat part; done >large
for n in $(seq 10); do mkdir -p source/$n; head -c 400000 part | split -b 4000 - source/$n/; done; tar cf source.tar source"""
WORK = {
    "write 128 MiB": "dd if=/tmp/large of=large bs=1M conv=fsync",
    "read 128 MiB": "dd if=large of=/dev/null bs=1M",
    "`tar xf` of 1,000 files": "/bin/tar xf /tmp/source.tar",
}
GANESHA = """
NFS_CORE_PARAM {{ NFS_Port = {port}; Bind_addr = 127.0.0.1; Protocols = 4; Enable_UDP = false; Enable_NLM = false; Enable_RQUOTA = false;
                  Plugins_Dir = "{plugins}"; }}
NFSV4 {{ Graceless = true; UseGetpwnam = true; Only_Numeric_Owners = true; RecoveryRoot = "{folder}/state"; }}
NFS_KRB5 {{ Active_krb5 = false; }}
EXPORT {{ Export_Id = 1; Path = "{folder}/files"; Pseudo = /files; Access_Type = RW; Squash = None; SecType = sys; FSAL {{ Name = VFS; }} }}
"""


def start_ganesha(stack: contextlib.ExitStack, program: pathlib.Path, folder: pathlib.Path) -> tuple[int, int]:
    """Returns its process id and its port."""
    port = free_port()
    for name in "files", "state":
        (folder / name).mkdir(parents=True)
    plugins = next(program.parents[1].glob("lib/*/ganesha"))
    (folder / "config").write_text(GANESHA.format(port=port, folder=folder, plugins=plugins))
    process = stack.enter_context(subprocess.Popen([program, "-F", "-f", folder / "config", "-L", folder / "log", "-p", folder / "pid"]))
    stack.callback(process.kill)

    def listens() -> bool:
        assert process.poll() is None, (folder / "log").read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_for("nfs-ganesha listens", listens)
    return process.pid, port


def processor_seconds(pid: int) -> float:
    user, system = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--write", action="store_true", help="replace the table in the manual")
    args = parser.parse_args()
    seconds: dict[tuple[str, str], list[tuple[float, float]]] = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        bixi = stack.enter_context(NfsServer(folder, "--nfs-no-root-squash"))
        bixi.command("bucket", "create", "files", "--kind", "tree", check=True)
        servers = {
            "Bixi, NFS 4.2": (bixi.process.pid, bixi.nfs_port, "vers=4.2"),
            "Bixi, NFS 3": (bixi.process.pid, bixi.nfs_port, f"vers=3,tcp,mountport={bixi.nfs_port},nolock,noacl"),
        }
        if ganesha := shutil.which("ganesha.nfsd"):
            servers["nfs-ganesha, NFS 4.2"] = (*start_ganesha(stack, pathlib.Path(ganesha), folder / "ganesha"), "vers=4.2")
        guest = stack.enter_context(FileHost(folder / "guest"))
        guest.run(PREPARE)
        for turn, (name, (pid, port, options)) in enumerate(list(servers.items()) * args.rounds):
            for work, script in WORK.items():
                # A new mount has an empty cache.
                guest.mount(port, "files", "/mnt", options)
                began, used = time.monotonic(), processor_seconds(pid)
                guest.run(f"mkdir -p /mnt/{turn}; cd /mnt/{turn}; {script}")
                seconds[work, name].append((time.monotonic() - began, processor_seconds(pid) - used))
                guest.run("umount /mnt")
    rows = [[work, *("{:.2f} ({:.2f})".format(*map(statistics.median, zip(*seconds[work, name], strict=True))) for name in servers)] for work in WORK]
    tables.publish("make compare-nfs", ["seconds (of the server's processor)", *servers], rows, args.write)


if __name__ == "__main__":
    main()
