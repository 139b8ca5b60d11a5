"""The settings of pjdfstest and fsx."""

PJDFSTEST = """
[features]
posix_fallocate = {}
rename_ctime = {}
utime_now = {}
utimensat = {}
[settings]
naptime = 0.02
allow_remount = false
expected_failures = []
[dummy_auth]
entries = [["nobody", "nogroup"], ["daemon", "daemon"], ["bin", "bin"]]
"""
ALL = ["close_open", "invalidate", "fsync", "fdatasync", "posix_fallocate", "punch_hole", "sendfile", "posix_fadvise", "copy_file_range"]
FSX = {
    "mmap": (2000, "nomsyncafterwrite = true\n[weights]\nmapread = 30\nmapwrite = 30\nclose_open = 1\n"),
    "holes": (2000, "[weights]\n" + "".join(f"{name} = 4\n" for name in ALL)),
    "tiny": (2000, "flen = 16384\n[opsize]\nmax = 300\n[weights]\ntruncate = 0.1\n"),
    "large": (150, "flen = 33554432\n[opsize]\nmax = 3000000\n[weights]\npunch_hole = 2\ntruncate = 1\n"),
}
