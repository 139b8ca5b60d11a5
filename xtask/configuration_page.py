"""Writes the tables of docs/reference/configuration.md from the structs that the configuration file is parsed into.

    python3 xtask/configuration_page.py

A field is a key, and its doc comment gives the meaning and the default. The text around the tables is written by hand.
tests/e2e/test_manual.py fails when the page is out of date, or lacks a key that the program accepts.
"""

import dataclasses
import pathlib
import re
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parent.parent
PAGE = ROOT / "docs/reference/configuration.md"
SOURCES = [
    "src/config/keys.rs",
    "admin/cli/src/output/log.rs",
    "s3-gateway/src/config.rs",
    "s3-gateway/src/sign_in_config.rs",
    "lib/policy/src/acl.rs",
    "lib/telemetry/src/audit/config.rs",
]
TABLES = re.compile(r"(?<=<!-- xtask/configuration_page.py -->\n).*?(?=<!-- end -->)", re.DOTALL)
SCALARS = {
    "String": "string",
    "Network": "string",
    "PathBuf": "path",
    "bool": "boolean",
    "u64": "integer",
    "usize": "integer",
    "NonZeroU64": "integer",
    "ReactorCount": "integer",
}


@dataclasses.dataclass
class Member:
    """A field of a struct, or a variant of an enum, by its name in the file."""

    name: str
    rust_type: str
    comment: str


class Types:
    """The structs and enums of Rust source as rustfmt lays it out."""

    def __init__(self, source: str) -> None:
        self.structs: dict[str, list[Member]] = {}
        self.enums: dict[str, list[Member]] = {}
        items = re.findall(r"((?:^#\[.*\n)*)^pub (struct|enum) (\w+) \{\n((?:.*\n)*?)\}", source, re.MULTILINE)
        for attributes, kind, name, body in items:
            found = list(members(body))
            if 'rename_all = "lowercase"' in attributes or "ValueEnum" in attributes:
                found = [dataclasses.replace(member, name=member.name.lower()) for member in found]
            (self.structs if kind == "struct" else self.enums)[name] = found
        # The fields of `Roles` are explained by the variants of `Role`.
        for field, variant in zip(self.structs["Roles"], self.enums["Role"], strict=True):
            field.comment = field.comment or f"The access keys of this role. {variant.comment} Default: required."

    def describe(self, rust_type: str) -> str:
        """Raises KeyError for a type that neither SCALARS nor SOURCES has."""
        name = innermost(rust_type)
        if name in self.structs:
            return "table"
        if name in self.enums:
            return ", ".join(f'`"{variant.name}"`' for variant in self.enums[name])
        return f"list of {SCALARS[name]}s" if rust_type.startswith("Vec<") else SCALARS[name]

    def sections(self, struct: str = "FileConfig", path: str = "") -> Iterator[tuple[str, list[Member]]]:
        """Each table below `struct`, with its dotted name and its keys."""
        for field in self.structs[struct]:
            if (inner := innermost(field.rust_type)) in self.structs:
                name = path + field.name + (".NAME" if "Map<" in field.rust_type else "")
                yield name, self.structs[inner]
                yield from self.sections(inner, f"{name}.")


def members(body: str) -> Iterator[Member]:
    for above, name, rust_type in re.findall(r"((?: *(?:///|#\[).*\n)*) *(?:pub )?(\w+)(?:: (.*))?,\n", body):
        if "serde(skip)" not in above:
            renamed = re.search(r'rename = "(.*?)"', above)
            yield Member(renamed[1] if renamed else name, rust_type, " ".join(re.findall(r"/// ?(.*)", above)))


def innermost(rust_type: str) -> str:
    return re.split(r"\W+", rust_type.rstrip(">"))[-1]


def row(types: Types, key: Member) -> str:
    if not key.comment:
        raise ValueError(f"the field {key.name} needs a doc comment")
    meaning, *default = re.split(r" Default:? ", key.comment, maxsplit=1)
    return f"| `{key.name}` | {types.describe(key.rust_type)} | {meaning} | {''.join(default).rstrip('.') or 'none'} |\n"


def generated() -> str:
    """The page as it should be."""
    types = Types("".join((ROOT / source).read_text() for source in SOURCES))
    tables = "".join(
        f"\n## `[{name}]`\n\n| key | type | meaning | default |\n|---|---|---|---|\n" + "".join(row(types, key) for key in keys)
        for name, keys in types.sections()
    )
    page, count = TABLES.subn(lambda _: tables + "\n", PAGE.read_text())
    if count != 1:
        raise ValueError(f"{PAGE} lacks the two comments between which the tables belong")
    return page


if __name__ == "__main__":
    PAGE.write_text(generated())
