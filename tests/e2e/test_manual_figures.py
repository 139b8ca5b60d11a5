"""The figures in the README and in limits.md are those of the benchmarks' tables, and the tables of ports have the server's flags.

After a benchmark has rewritten its table, a failure here gives the sentence as it must now read.
"""

import functools
import pathlib
import re
import subprocess

import pytest

from harness import program

ROOT = pathlib.Path(__file__).parents[2]
README, LIMITS = "README.md", "docs/reference/limits.md"
PERFORMANCE, SCALE = "docs/reference/performance.md", "docs/internals/scale.md"
SIZING, SERVER = "docs/start/sizing.md", "docs/operate/server.md"
WORDS = {2: "two", 4: "four", 20: "twenty"}
NUMBER = r"\d[\d,]*(?:\.\d+)?"
# What looks like the result of a measurement: a factor, a percentage, a rate or a duration.
FIGURE = re.compile(
    rf"\b(?:{NUMBER}|two|three|four|five|six|seven|eight|nine|ten|half) "
    r"(?:%|(?:times|million|[KMG]i?B/s|[µm]?s|seconds|minutes|hours)\b)"
)
# These take the addresses of other nodes, and open no port.
FLAGS_OF_PEERS = {"--contact", "--join", "--peers"}

Table = dict[str, dict[str, str]]


def read(page: str) -> str:
    return (ROOT / page).read_text()


def prose(page: str) -> str:
    """The page on one line, with the text of each link in its place."""
    return " ".join(re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", read(page)).split())


def after(page: str, mark: str) -> str:
    _, found, rest = read(page).partition(f"{mark}\n")
    assert found, f"{page} lacks {mark}"
    return rest


def rows_below(page: str, mark: str) -> list[dict[str, str]]:
    """The first table below `mark`. Each row has its cells by the heads of their columns."""
    lines = re.search(r"(?:^\|.*\n)+", after(page, mark), re.MULTILINE)[0].splitlines()
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return [dict(zip(head, row, strict=True)) for row in rows]


def generated(page: str, name: str) -> Table:
    """The table that a benchmark has written, by the first cell of each row."""
    return {next(iter(row.values())): row for row in rows_below(page, f"<!-- {name} -->")}


def value(text: str) -> float:
    return float(re.search(NUMBER, text)[0].replace(",", ""))


def ratios(tables: list[Table], rows: list[str], one: str, other: str) -> list[float]:
    return [value(table[row][one]) / value(table[row][other]) for table in tables for row in rows]


def span(values: list[float], decimals: int = 0) -> str:
    return " to ".join(dict.fromkeys(f"{end:.{decimals}f}" for end in (min(values), max(values))))


def word(count: float) -> str:
    return WORDS.get(int(count), f"{count:,.0f}")


def limits_count() -> str:
    return word(len(re.findall(r"^\d+\. \*\*", read(LIMITS), re.MULTILINE)))


def cores() -> str:
    return re.search(r"machines with (\w+) cores and one virtual disk", prose(PERFORMANCE))[1]


def sentences_of_readme() -> list[str]:
    objects = [generated(PERFORMANCE, "make compare, three nodes")]
    volumes = [generated(PERFORMANCE, "make compare-volumes")]
    many, single = (ratios(objects, [f"{verb} 4K, {count} at once" for verb in ("PUT", "GET")], "Bixi", "MinIO") for count in (16, 1))
    medium = ratios(objects, ["PUT 1M, 8 at once", "GET 1M, 8 at once, not cached"], "Bixi", "MinIO")
    uploads = ratios(objects, ["PUT 64M, 1 at once", "multipart 32M in parts of 8M, 8 at once, 4+2"], "Bixi", "MinIO")
    downloads = ratios(objects, ["GET 64M, 2 at once"], "Bixi", "MinIO")
    writes = ratios(volumes, ["write 4K, 1 at once", "write 4K, 32 at once"], "Bixi", "Ceph RBD")
    in_order = ratios(volumes, ["first fill, 1M in order, 8 at once", "write 1M in order, 8 at once"], "Bixi", "Ceph RBD")
    reads = ratios(volumes, ["read 1M in order, 8 at once", "the same after random writes"], "Bixi", "Ceph RBD")
    return [
        f"measured on {cores()} cores",
        f"| PUTs and GETs of 4 KiB, 16 at once | {span(many)} times MinIO |",
        f"| the same, one at a time | {span(single)} times MinIO |",
        f"| PUTs and uncached GETs of 1 MiB | {span(medium, 1)} times MinIO |",
        f"| PUTs of 32 to 64 MiB | {span(uploads, 1)} times MinIO |",
        f"| GETs of 64 MiB | {span(downloads, 1)} times MinIO |",
        f"| a volume's small durable writes | {span(writes)} times Ceph RBD |",
        f"| a volume's sequential writes | {span(in_order, 1)} times Ceph RBD |",
        f"| a volume's sequential reads | {span(reads, 1)} times Ceph RBD |",
        f"lists the {limits_count()} that decide",
    ]


def sentences_of_limits() -> list[str]:
    tar = generated(PERFORMANCE, "make compare-files")["tar xf, 5000 files"]
    default, write_back = (value(tar[f"{mount}, times that"]) for mount in ("Bixi", "Bixi, writeback"))
    small, empty = (value(list(generated(SCALE, f"make scale: {name}-objects")["GETs a second"])[-1]) / 1e6 for name in ("many", "empty"))
    nodes, disks = map(int, re.match(r"(\d+) nodes of (\d+) disks on one machine", after(SCALE, "<!-- make scale: full-disks -->")).groups())
    disk_size = re.search(r"hard disks of (\d+ TB) each", prose(SCALE))[1]
    planned = int(re.search(r"Map: (\d+) disks", prose(SCALE))[1])
    return [
        f"These {limits_count()} limits",
        f"Speed was measured on {cores()} cores",
        f"measured with {word(nodes)} nodes on one machine, {small:.0f} million small or {empty:.0f} million empty objects",
        f"the indexes of {nodes * disks} disks of {disk_size}",
        f"For {planned:,} disks, only the leader's planning",
        f"takes about {default:.0f} times as long as on a local disk, or {write_back:.0f} times with write-back",
    ]


SENTENCES = {README: sentences_of_readme, LIMITS: sentences_of_limits}


@pytest.mark.parametrize("page", SENTENCES)
def test_each_figure_is_that_of_its_table(page):
    text = prose(page)
    assert [sentence for sentence in SENTENCES[page]() if sentence not in text] == [], f"{page} must say this"


@pytest.mark.parametrize("page", SENTENCES)
def test_no_figure_lacks_a_table(page):
    # The last section of limits.md has constants of the code, and the README's guest waits as long as its command line says.
    text = prose(page).partition("## Sizes inside the storage engine")[0].replace("The guest waits up to 60 seconds", "")
    for sentence in SENTENCES[page]():
        text = text.replace(sentence, "")
    assert FIGURE.findall(text) == [], "link to the benchmark's table instead, or add the sentence to this file"


@functools.cache
def address_flags() -> dict[str, str]:
    """The flags of `bixi server` that take an address of the server itself, each with its help."""
    text = subprocess.run([program(), "server", "--help"], capture_output=True, text=True, check=True).stdout
    flags = re.findall(r"^ +(?:-\w, )?(--[\w-]+) <([^>]+)>\n +(.*)", text, re.MULTILINE)
    return {flag: said for flag, kind, said in flags if ("PORT" in kind or flag.endswith("-addr")) and flag not in FLAGS_OF_PEERS}


def listeners() -> dict[str, str]:
    """One flag for each port. The others only say where such a port is reached or bound."""
    return {flag: said for flag, said in address_flags().items() if not flag.endswith(("-public-addr", "-listen"))}


def default_address(said: str) -> str | None:
    found = re.search(r"\[default: (\S+)\]", said)
    return found and found[1]


def test_the_table_of_ports_to_open_has_each_listener_with_its_port():
    rows = rows_below(SIZING, "## Ports")
    assert sorted(row["flag"].strip("`") for row in rows) == sorted(listeners())
    # Where the help names no port: that of the package, that of the protocol, or none that is usual.
    packaged = re.search(r"^BIXI_INTERNAL_ADDR=\S+:(\d+)", read("deploy/bixi.default"), re.MULTILINE)[1]
    usual = {"--internal-addr": packaged, "--nbd-addr": "10809", "--nfs-addr": "2049"}
    for row in rows:
        flag = row["flag"].strip("`")
        said = listeners()[flag]
        named = re.search(r"(?:\[default: \S+:|usually on port )(\d+)", said)
        port = named[1] if named else usual.get(flag, "any")
        assert (row["port"], row["on by default"] == "yes") == (port, bool(default_address(said))), flag


def test_the_servers_page_has_each_listener_with_its_default_and_all_other_address_flags():
    heading = "## Addresses and settings"
    listed = sorted((row["flag"].strip("`"), row["default"].strip("`")) for row in rows_below(SERVER, heading))
    assert listed == sorted((flag, default_address(said) or "none") for flag, said in listeners().items())
    section = after(SERVER, heading).partition("\n## ")[0]
    assert set(re.findall(r"^\| `(--[\w-]+)`", section, re.MULTILINE)) == {*address_flags(), "--public-url"}
