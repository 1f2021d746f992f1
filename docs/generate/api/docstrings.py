"""Converts the reStructuredText that uring's docstrings use to Markdown."""

import re
import textwrap
from collections.abc import Callable, Iterator, Mapping

WIDTH = 120
FIELD_TITLES = {
    "param": "Parameters",
    "ivar": "Fields",
    "return": "Returns",
    "returns": "Returns",
    "raises": "Raises",
}
Locate = Callable[[str], str | None]
"""Returns the address of a name's entry, if it has one."""

_EXAMPLE = re.compile(r"(?<=:):\n\n((?: +.*\n*)+)")
_FIELD = re.compile(r"^:(\w+)(?: ([^:\n]+))?:\s(.*(?:\n +.*)*)", re.MULTILINE)
_INLINE = re.compile(
    r"""``(?P<code>.+?)``
    | :(?P<role>\w+):`(?P<target>[^`]+)`
    | \bdocs/(?P<page>[\w/-]+\.md(?:\#[\w-]+)?)
    | \b(?P<name>[A-Z][a-z]+(?:[A-Z][a-z]+)+ | (?<=[a-z,]\ )[A-Z][a-z]+)\b
    | <(?=[\w/])  # Markdown would take it for a tag
    """,
    re.VERBOSE,
)


def to_markdown(docstring: str, locate: Locate, field_types: Mapping[str, str]) -> Iterator[str]:
    """Yield the docstring's paragraphs and examples, and then its lists of fields."""
    for place, part in enumerate(_EXAMPLE.split(_FIELD.sub("", docstring))):
        if place % 2:
            yield code_block(textwrap.dedent(part).strip())
        else:
            yield from (_paragraph(each, locate) for each in part.split("\n\n") if each.strip())

    lists: dict[str, list[str]] = {}
    for kind, name, text in _FIELD.findall(docstring):
        label = f"`{name}`"
        if kind == "ivar" and field_types.get(name):
            label += f" (`{field_types[name]}`)"
        item = f"{label}: {_inline(text, locate)}" if name else _inline(text, locate)
        lists.setdefault(FIELD_TITLES[kind], []).append(wrap(f"- {item}", "  "))
    for title, items in lists.items():
        yield f"**{title}**"
        yield "\n".join(items)


def code_block(source: str) -> str:
    return f"```python\n{source}\n```"


def wrap(text: str, indent: str = "") -> str:
    """Break a line, but neither inside code nor before a word that would start a list."""
    first, *words = re.findall(r"(?:`[^`]*`| (?=[-+>#]|\d+[.)])|\S)+", text)
    lines = [first]
    for word in words:
        if len(f"{lines[-1]} {word}") > WIDTH:
            lines.append(indent + word)
        else:
            lines[-1] += f" {word}"
    return "\n".join(lines)


def _paragraph(text: str, locate: Locate) -> str:
    start, *items = re.split(r"^[-*] ", text, flags=re.MULTILINE)
    lines = [wrap(_inline(start, locate))] if start.strip() else []
    lines += [wrap(f"- {_inline(item, locate)}", "  ") for item in items]
    return "\n".join(lines)


def _inline(text: str, locate: Locate) -> str:
    def convert(found: re.Match[str]) -> str:
        if found["code"]:
            return f"`{found['code']}`"
        if found["page"]:
            return f"[{found['page']}](../{found['page']})"
        if name := found["name"]:  # docstrings name exceptions without any markup
            address = locate(name)
            return f"[`{name}`]({address})" if address and "#exception-" in address else name
        if found["role"]:
            return _reference(found["role"], found["target"], locate)
        return f"\\{found[0]}"

    return _INLINE.sub(convert, " ".join(text.split()))


def _reference(role: str, target: str, locate: Locate) -> str:
    label = target.rpartition(".")[2] if target.startswith("~") else target
    if role == "meth":
        label = re.sub(r"^([a-z_]+\.)+", "", label)
    if role in ("meth", "func"):
        label += "()"
    address = locate(target.removeprefix("~"))
    return f"[`{label}`]({address})" if address else f"`{label}`"
