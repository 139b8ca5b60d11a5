"""docs/internals/semantics.md names tests that there are: files, functions and fuzz targets."""

import pathlib
import re

ROOT = pathlib.Path(__file__).parent.parent.parent
PAGE = (ROOT / "docs" / "internals" / "semantics.md").read_text()


def sources(*ends: str) -> str:
    tracked = (path for end in ends for path in ROOT.rglob(f"*.{end}") if "target" not in path.relative_to(ROOT).parts)
    return "\n".join(path.read_text() for path in tracked)


def test_every_test_that_the_page_names_is_there():
    there = set(re.findall(r"(?:\bfn|\bdef) (\w+)\(", sources("rs", "py")))
    # Small models are modules.
    there |= {path.stem for path in (ROOT / "tests" / "simulator" / "src" / "models").glob("*.rs")}
    # Names of tests are sentences; what else looks like one is a metric.
    named = {name for name in re.findall(r"`([a-z][a-z0-9]*(?:_[a-z0-9]+){2,})`", PAGE) if not name.startswith("bixi_")}
    assert len(named) > 200 and not named - there, sorted(named - there)


def test_every_file_and_fuzz_target_that_the_page_names_is_there():
    files = re.findall(r"`(test_\w+\.py|tests/[\w./]+)`", PAGE)
    assert files and all((ROOT / name).exists() or list((ROOT / "tests").rglob(name)) for name in files), files
    targets = set(re.findall(r'target\("([\w-]+)"', (ROOT / "fuzz" / "src" / "targets.rs").read_text()))
    named = {name for list_of in re.findall(r"fuzz targets? ((?:`[\w-]+`(?:, | and )?)+)", PAGE) for name in re.findall(r"`([\w-]+)`", list_of)}
    assert named and not named - targets, sorted(named - targets)


def test_the_fault_table_has_every_row():
    rows = re.findall(r"^\| (\d+(?:, \d+)*) \|", PAGE[PAGE.index("## Fault table") :], re.MULTILINE)
    assert [int(row) for several in rows for row in several.split(", ")] == list(range(1, 37))
