"""Tables, figures and help texts as Markdown."""

import re
from collections.abc import Collection, Iterable, Sequence

_CODE = re.compile(
    r"""`[^`]+`                         # it is code already
    | "(?P<quoted>uring\ [^"]*)"        # a command in a help text
    | (?<![\w-])--[a-z][a-z-]*(?:\ (?:text|json|\w+=\w+)\b)?  # an option, and its value
    | \bURING_[A-Z_]+
    | \{".*?\}                          # JSON
    | (?:\?|\b[a-z][a-z+]*://|[\w./-]*<)\S*[^\s.,;]  # Markdown would make links or tags of these
    """,
    re.VERBOSE,
)


def prose(text: str) -> str:
    """Return a paragraph of a docstring or a help text in one line, with its code marked."""
    line = " ".join(text.replace("``", "`").split())
    return _CODE.sub(lambda found: f"`{found['quoted'] or found[0].strip('`')}`", line)


def split_default(text: str) -> tuple[str, str]:
    """Return a help text without the ``[default: ...]`` at its end, and this default."""
    found = re.fullmatch(r"(.*?)\s*\[default: (.*)\]", text, re.DOTALL)
    return (prose(found[1]), prose(found[2])) if found else (prose(text), "")


def table(header: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Return a table, without the columns that are empty."""
    cells = [[str(cell).replace("|", r"\|") for cell in row] for row in rows]
    used = [place for place in range(len(header)) if any(row[place] for row in cells)]
    lines = [f"| {' | '.join(row[place] for place in used)} |" for row in (header, *cells)]
    return "\n".join([lines[0], "|---" * len(used) + "|", *lines[1:]])


def number(value: float) -> str:
    if value >= 1 << 30 and (exponent := int(value + 1).bit_length() - 1):
        for power in (1 << exponent, (1 << exponent) - 1):
            if value == power:
                return f"2^{exponent}" + " - 1" * (power % 2)
    return f"{value:,.0f}" if value >= 10_000 else f"{value:g}"


def size(value: int) -> str:
    """Return bytes in the largest unit of which they are a whole or half number."""
    for name, unit in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if value >= unit and 2 * value % unit == 0:
            return f"{value / unit:g} {name}"
    return f"{number(value)} bytes"


def require_described(names: Iterable[object], described: Collection[object], where: str) -> None:
    """Raise LookupError unless ``where`` describes exactly the names that the code has."""
    if different := sorted(map(str, {*names} ^ {*described})):
        raise LookupError(f"add or remove the description of {', '.join(different)} in {where}")
