"""Writes the generated sections of the API pages."""

from collections.abc import Callable, Iterator
from functools import partial

from docs.generate.api import definitions, signatures
from docs.generate.api.contents import CONSTRUCTED, PAGES
from docs.generate.api.docstrings import code_block, to_markdown, wrap
from docs.generate.api.entries import Entry, all_entries, members_of, resolve, shared_by

INDEXED_MEMBERS_MIN = 4


def generators() -> dict[str, dict[str, Callable[[], str]]]:
    """Return the function that writes each section, by its page and the name in its marker."""
    return {
        page: {f"API of {title}": partial(_section, page, title) for title in sections}
        for page, sections in PAGES.items()
    }


def _section(page: str, title: str) -> str:
    level = 3 if len(PAGES[page]) > 1 else 2  # each of several sections has a heading
    blocks = []
    for name in PAGES[page][title]:
        blocks += _describe(all_entries()[name], level)
        for member in members_of(name):
            blocks += _describe(all_entries()[member], level + 1)
    return "\n\n".join(blocks)


def _describe(entry: Entry, level: int) -> Iterator[str]:
    definition = entry.definition
    yield f"{'#' * level} {entry.heading}"
    yield code_block(_signature(entry))
    yield from to_markdown(definition.docstring, partial(_locate, entry), _field_types(entry))
    if definition.is_class:
        yield from _class_details(entry)
    if definition.is_class or definition.is_function or "." not in entry.qualname:
        path = definitions.path_of(entry.source).relative_to(definitions.SOURCE)
        yield f"[Source](../../src/{path.as_posix()})"


def _signature(entry: Entry) -> str:
    definition = entry.definition
    name = entry.qualname.partition(".")[2] or entry.name
    if definition.is_function:
        return signatures.of_function(name, definition)
    if not definition.is_class:
        return f"{name}: {signatures.type_of(definition)}".removesuffix(": ")
    if entry.qualname in CONSTRUCTED:
        return signatures.of_constructor(name, definition)
    return f"class {name}"


def _field_types(entry: Entry) -> dict[str, str]:
    members = definitions.members(entry.definition) if entry.definition.is_class else {}
    return {name: signatures.type_of(it) for name, it in members.items() if not it.is_function}


def _class_details(entry: Entry) -> Iterator[str]:
    if "TypedDict" in definitions.base_names(definitions.ancestry(entry.definition)[-1]):
        yield "**Keys**"
        yield "\n".join(f"- `{name}` (`{kind}`)" for name, kind in _field_types(entry).items())
    if bases := list(_public_bases(entry)):
        yield wrap(f"Subclass of {' and '.join(bases)}.")
    if len(members := members_of(entry.name)) >= INDEXED_MEMBERS_MIN:
        yield wrap(f"**Members:** {_links(members, entry.page)}")
    if shared := shared_by(entry.name):
        yield wrap(f"**Members shared with other classes:** {_links(shared, entry.page)}")


def _public_bases(entry: Entry) -> Iterator[str]:
    for name in definitions.base_names(entry.definition):
        if name != entry.qualname and (address := _locate(entry, name)):
            yield f"[`{name}`]({address})"
        elif entry.is_exception:
            yield f"`{name}`"


def _links(names: list[str], page: str) -> str:
    return ", ".join(
        f"[`{name.rpartition('.')[2]}`]({all_entries()[name].address_from(page)})" for name in names
    )


def _locate(entry: Entry, target: str) -> str | None:
    found = resolve(target, entry.module, entry.qualname.partition(".")[0])
    return found.address_from(entry.page) if found else None
