"""Keeps what is built usable by, and right for, every checkout that builds into the same directory.

Cargo compiles a package again whose files are newer than its last build. It compares no contents, so in a fresh checkout everything
is compiled again, and what another checkout built from other files a moment ago passes for this one's. `record`, after a build, notes
content and time of every file beside what was built. `restore`, before a build, gives files of the same content the same time again,
and any other file the present time. If something was built since without a record, nobody knows from which content: then only the
checkout of the record is left as it is, and all files of another one get the present time. `restore` also records the times that it
gives, so that the next build continues one that failed or was interrupted.

    source_times.py record|restore TARGET_DIR
"""

import hashlib
import json
import os
import pathlib
import subprocess
import sys


def sources() -> list[str]:
    """The files of this checkout that are there, but for ignored ones. None where git knows nothing: in an unpacked archive."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        listed = subprocess.run(command, check=True, capture_output=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return []
    return [name for name in os.fsdecode(listed).split("\0") if name and os.path.isfile(name)]


def commit() -> str:
    try:
        return subprocess.run(["git", "rev-parse", "HEAD"], check=True, capture_output=True, text=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return ""


def digest_of(name: str) -> str:
    return hashlib.sha256(pathlib.Path(name).read_bytes()).hexdigest()


def record(note: pathlib.Path) -> None:
    files = {name: [digest_of(name), os.stat(name).st_mtime_ns] for name in sources()}
    note.parent.mkdir(parents=True, exist_ok=True)
    draft = note.with_suffix(".new")
    draft.write_text(json.dumps({"checkout": os.getcwd(), "commit": commit(), "files": files}))
    draft.replace(note)


def is_latest(note: pathlib.Path) -> bool:
    """Whether cargo has built no package of ours since."""
    noted_at = note.stat().st_mtime_ns
    target = note.parent.parent
    packages = (package for profile in ("release", "dist") for package in target.glob(f"{profile}/build/*"))
    ours = (package for package in packages if package.name.startswith(("bixi", "xtask")))
    built = (stamp for package in ours for stamp in package.glob("*/fingerprint/invoked.timestamp"))
    return all(stamp.stat().st_mtime_ns <= noted_at for stamp in built)


def restore(note: pathlib.Path) -> None:
    try:
        last = json.loads(note.read_text())
        checkout, files = last["checkout"], last["files"]
    except (OSError, ValueError, KeyError):
        last, checkout, files = {}, "", {}
    # build.rs puts the commit into the program, and cargo may be watching another checkout's HEAD for it.
    if last.get("commit") != commit() and files.pop("build.rs", None):
        os.utime("build.rs")
    if files and not is_latest(note):
        if checkout == os.getcwd():
            return
        files = {}
    changed = 0
    for name in sources():
        digest, modified_ns = files.get(name, [None, None])
        if digest != digest_of(name):
            os.utime(name)
            changed += 1
        elif os.stat(name).st_mtime_ns != modified_ns:
            os.utime(name, ns=(modified_ns, modified_ns))
    if changed and checkout:
        print(f"sources: {changed} files are not as they were last built")
    record(note)


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in ("record", "restore"):
        sys.exit(__doc__)
    note = pathlib.Path(sys.argv[2]) / "release" / "sources.json"
    {"record": record, "restore": restore}[sys.argv[1]](note)
