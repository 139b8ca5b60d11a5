"""Markdown tables of figures, and their places in the manual."""

import pathlib
import re
import sys

PAGE = pathlib.Path(__file__).parent.parent / "docs/reference/performance.md"


def number(value: float) -> str:
    return f"{value:,.{2 if value < 10 else 1 if value < 100 else 0}f}"


def publish(mark: str, head: list[str], rows: list[list[str]], writes: bool) -> None:
    """Prints a table. If it `writes`, it also replaces the one that follows the comment `mark` in the manual."""
    text = "".join(f"| {' | '.join(row)} |\n" for row in [head, ["---"] * len(head), *rows])
    print(text)
    if writes:
        page, found = re.subn(rf"(?<=<!-- {re.escape(mark)} -->\n)(\|.*\n)*", lambda _: text, PAGE.read_text(), count=1)
        if not found:
            sys.exit(f"{PAGE} lacks the line <!-- {mark} -->")
        PAGE.write_text(page)
