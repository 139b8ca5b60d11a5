"""Runs mypy on the Python files outside tests/. Run it at the top of the checkout; mypy.ini has the rules."""

import collections
import os
import pathlib
import subprocess
import sys

# Files that are older than the check. Take one off when it passes; add none.
EXEMPT = {".ci/source_times.py"}


def checked_files() -> list[pathlib.Path]:
    """Ruff lists them: unlike mypy, it looks into hidden folders and leaves out what git ignores."""
    listed = subprocess.check_output([sys.executable, "-m", "ruff", "check", "--no-cache", "--show-files", "."], text=True)
    files = [pathlib.Path(line).relative_to(pathlib.Path.cwd()) for line in listed.splitlines()]
    return [file for file in files if file.suffix == ".py" and file.parts[0] != "tests" and str(file) not in EXEMPT]


def check(folder: pathlib.Path, files: list[str]) -> int:
    """Each folder has its own cache, which knows scripts by their names."""
    caches = os.environ.get("MYPY_CACHE_DIR")
    cache = os.path.join(caches, folder) if caches else os.devnull
    return subprocess.run([sys.executable, "-m", "mypy", "--cache-dir", cache, "--no-error-summary", *files], check=False).returncode


def main() -> int:
    # One run for each folder, because mypy refuses two scripts of the same name in one run.
    by_folder = collections.defaultdict(list)
    for file in checked_files():
        by_folder[file.parent].append(str(file))
    return max(check(folder, files) for folder, files in by_folder.items())


if __name__ == "__main__":
    sys.exit(main())
