"""Times everyday programs on a Bixi mount, on MooseFS if it is on PATH, and on the local file system, in turns.

Each file system starts afresh for each round, on loopback and with three copies, and `bixi bench file --programs` measures all of
them. Machines vary within minutes, so only figures of one run can be compared. Mounting needs root.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import pwd
import random
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

import device

PAGE = pathlib.Path(__file__).parent.parent / "docs/reference/performance.md"
START_SECONDS = 60
WARM_SECONDS = 5
COPIES = 3
DISK_READS = "random 4 KiB reads, not cached by the servers either"
# As in the row "not cached" of `bixi bench file --programs`.
FILE_MIB = 256
READ_COUNT = 2000
READ_BYTES = 4 * device.KIB
# MooseFS refuses a master on 127.0.0.0/8, so the run has a network namespace of its own, with this address on its loopback device.
MOOSEFS_ADDRESS = "192.0.2.1"

Start = Callable[[contextlib.ExitStack, pathlib.Path], None]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def spawn(stack: contextlib.ExitStack, folder: pathlib.Path, command: list[str]) -> None:
    log = stack.enter_context((folder / "log").open("a"))
    process = stack.enter_context(subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
    stack.callback(process.kill)


def wait_until(folder: pathlib.Path, is_ready: Callable[[], bool]) -> None:
    deadline = time.monotonic() + START_SECONDS
    while not is_ready():
        if time.monotonic() > deadline:
            sys.exit(f"a file system did not start:\n{(folder / 'log').read_text()[-2000:]}")
        time.sleep(0.3)


def bixi(program: str, options: str) -> Start:
    def start(stack: contextlib.ExitStack, folder: pathlib.Path) -> None:
        admin = f"--admin-addr=127.0.0.1:{free_port()}"
        directories = [f"d{number}" for number in range(COPIES)]
        spawn(stack, folder, [program, "server", *directories, f"--s3-addr=127.0.0.1:{free_port()}", admin])
        access = [admin, f"--credentials={folder}/d0/credentials"]
        create = [program, "bucket", "create", "files", "--kind=tree", *access]
        wait_until(folder, lambda: subprocess.run(create, capture_output=True, check=False).returncode == 0)
        # A warmed server: commits take more flushes until a new log has left its first segment, which was not written ahead.
        subprocess.run([program, "bench", "s3", "--op=put", f"--secs={WARM_SECONDS}", "--keep", *access], capture_output=True, check=True)
        spawn(stack, folder, [program, "mount", "files", "mount", f"--options={options}", *access])

    return start


def moosefs(flushes: bool) -> Start:
    def configure(folder: pathlib.Path, name: str, settings: dict[str, object]) -> str:
        (folder / name).mkdir()
        settings |= {"WORKING_USER": pwd.getpwuid(os.geteuid()).pw_name, "WORKING_GROUP": "", "NICE_LEVEL": 0}
        settings |= {"DATA_PATH": folder / name}
        (folder / f"{name}.cfg").write_text("".join(f"{key} = {value}\n" for key, value in settings.items()))
        return str(folder / f"{name}.cfg")

    def start(stack: contextlib.ExitStack, folder: pathlib.Path) -> None:
        ports = {side: free_port() for side in ("MATOML", "MATOCS", "MATOCL")}
        (folder / "exports").write_text("* / rw,alldirs,admin,maproot=0:0\n")
        master: dict[str, object] = {f"{side}_LISTEN_PORT": port for side, port in ports.items()}
        master |= {"EXPORTS_FILENAME": folder / "exports", "CHANGELOG_SAVE_MODE": 2 if flushes else 0}
        master_file = configure(folder, "master", master)
        (folder / "master/metadata.mfs").write_text("MFSM NEW")
        spawn(stack, folder, ["mfsmaster", "-f", "-c", master_file])
        for name in (f"chunks{number}" for number in range(COPIES)):
            (folder / f"{name}.disk").mkdir()
            (folder / f"{name}.disks").write_text(f"{folder}/{name}.disk\n")
            chunks: dict[str, object] = {"MASTER_HOST": MOOSEFS_ADDRESS, "MASTER_PORT": ports["MATOCS"]}
            chunks |= {"CSSERV_LISTEN_PORT": free_port(), "HDD_CONF_FILENAME": folder / f"{name}.disks"}
            chunks |= {"HDD_FSYNC_BEFORE_CLOSE": int(flushes), "MASTER_RECONNECTION_DELAY": 1}
            spawn(stack, folder, ["mfschunkserver", "-f", "-c", configure(folder, name, chunks)])
        options = "mfsdelayedinit,mfsnice=0" + (",mfsfsyncmintime=0" if flushes else "")
        spawn(stack, folder, ["mfsmount", "mount", "-f", "-H", MOOSEFS_ADDRESS, "-P", str(ports["MATOCL"]), "-o", options])
        goal = ["mfssetgoal", str(COPIES), str(folder / "mount")]
        wait_until(folder, lambda: subprocess.run(goal, capture_output=True, check=False).returncode == 0)
        # Its free space is the sum of the chunkservers that have connected.
        free = shutil.disk_usage(folder).free
        wait_until(folder, lambda: shutil.disk_usage(folder / "mount").free > (COPIES - 0.5) * free)

    return start


@contextlib.contextmanager
def mounted(start: Start, parent: str | None) -> Iterator[pathlib.Path]:
    """Yields a directory that has a fresh file system on `mount`."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent))).absolute()
        (folder / "mount").mkdir()
        stack.callback(lambda: subprocess.run(["umount", "--lazy", "--quiet", folder / "mount"], check=False))
        start(stack, folder)
        wait_until(folder, (folder / "mount").is_mount)
        yield folder
    os.sync()


def time_disk_reads(path: pathlib.Path, folder: pathlib.Path) -> float:
    """The seconds for random reads of a new file, after all files below `folder` have left the page cache.

    `bixi bench` can drop only the pages of the mount. MooseFS's chunkservers then still answer from theirs, while Bixi and the
    local file system read the disk.
    """
    with path.open("wb") as written:
        written.writelines(os.urandom(device.MIB) for _ in range(FILE_MIB))
        os.fsync(written.fileno())
    device.drop_from_cache(folder)
    offsets = random.Random(1).sample(range(0, FILE_MIB * device.MIB, READ_BYTES), READ_COUNT)
    with path.open("rb") as file:
        began = time.monotonic()
        for offset in offsets:
            os.pread(file.fileno(), READ_BYTES, offset)
        return time.monotonic() - began


def table(names: list[str], seconds: dict[str, dict[str, list[float]]]) -> str:
    rows = [["", "local disk, ms", *(f"{name}, times that" for name in names)], ["---"] * (len(names) + 2)]
    for workload, by_name in seconds.items():
        local = statistics.median(by_name["local"])
        rows.append([workload, f"{local * 1000:,.0f}", *(f"{statistics.median(by_name[name]) / local:.1f}" for name in names)])
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure; also the client")
    parser.add_argument("--beside", nargs=2, action="append", default=[], metavar=("NAME", "PROGRAM"), help="another build")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the file systems keep their data")
    parser.add_argument("--write", action="store_true", help="replace the table in docs/reference/performance.md")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def main() -> None:
    args = arguments()
    if not args.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--isolated"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{MOOSEFS_ADDRESS}/32", "dev", "lo"], check=True)
    program = os.path.abspath(args.program)
    systems = {"Bixi": bixi(program, "defaults"), "Bixi, writeback": bixi(program, "writeback")}
    if shutil.which("mfsmaster"):
        systems |= {"MooseFS, flushing": moosefs(flushes=True), "MooseFS, default": moosefs(flushes=False)}
    # The manual describes the present program, so other builds are only printed.
    published = list(systems)
    for name, other in args.beside:
        systems |= {name: bixi(other, "defaults"), f"{name}, writeback": bixi(other, "writeback")}
    seconds: dict[str, dict[str, list[float]]] = collections.defaultdict(lambda: collections.defaultdict(list))
    for turn in range(args.rounds):
        for name in list(systems)[:: -1 if turn % 2 else 1]:
            print(f"round {turn + 1} of {args.rounds}: {name}", file=sys.stderr)
            with mounted(systems[name], args.parent) as folder:
                bench = [program, "bench", "file", "--programs", f"{folder}/mount", f"--local={folder}", "--output=json"]
                for row in json.loads(subprocess.check_output(bench))["results"]:
                    if row["bixi"] is not None:
                        seconds[row["operation"]][name].append(row["bixi"])
                        seconds[row["operation"]]["local"].append(row["local"])
                seconds[DISK_READS]["local"].append(time_disk_reads(folder / "large", folder))
                seconds[DISK_READS][name].append(time_disk_reads(folder / "mount/large", folder))
    print(table(list(systems), seconds), end="")
    if args.write:
        text = table(published, seconds)
        PAGE.write_text(re.sub(r"(?<=<!-- make compare-files -->\n)(\|.*\n)*", lambda _: text, PAGE.read_text(), count=1))


if __name__ == "__main__":
    main()
