"""Lists the threads and descriptors of a process in /proc, and reads what is said there about a process that may have ended.

An entry can vanish between the listing and the reading. Opening it then fails with ENOENT, and reading it with ESRCH. Such
an entry is left out. A process that is gone as a whole is an error when it is listed.
"""

import os
import pathlib


def unless_ended(read, path: str) -> str | None:
    try:
        return read(pathlib.Path(path))
    except (FileNotFoundError, ProcessLookupError):
        return None


def each_entry(folder: str, suffix: str, read) -> dict[int, str]:
    """`Path.glob` would not do: it fails by itself on an entry that is just ending."""
    found = {int(entry): unless_ended(read, f"{folder}/{entry}{suffix}") for entry in os.listdir(folder)}
    return {number: text for number, text in found.items() if text is not None}


def thread_files(pid: int, name: str) -> dict[int, str]:
    """The text of the file `name` of each thread, by the thread's id."""
    return each_entry(f"/proc/{pid}/task", f"/{name}", pathlib.Path.read_text)


def thread_names(pid: int) -> dict[int, str]:
    return {thread: name.strip() for thread, name in thread_files(pid, "comm").items()}


def descriptors(pid: int) -> dict[int, str]:
    """What each open descriptor refers to, by its number."""
    return each_entry(f"/proc/{pid}/fd", "", os.readlink)


def is_gone(pid: int) -> bool:
    """A zombie that its parent has not waited for counts as gone."""
    stat = unless_ended(pathlib.Path.read_text, f"/proc/{pid}/stat")
    return stat is None or stat.rsplit(")", 1)[1].split()[0] == "Z"
