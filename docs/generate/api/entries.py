"""Gives each name in ``contents.py`` its definition, its heading and its address."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from pathlib import PurePosixPath

from docs.generate.api import definitions
from docs.generate.api.contents import MEMBERS, PAGES, SHARED
from docs.generate.api.definitions import Definition

SEARCHED_MODULES = (
    "uring.client.sync",
    "uring.client",
    "uring.errors",
    "uring.client.errors",
    "uring.integrations.django",
    "uring.integrations.sqlalchemy",
)


@dataclass(frozen=True)
class Entry:
    """A name that has a heading in the manual."""

    page: str
    module: str
    """The module from which programs import it."""
    qualname: str
    definition: Definition
    source: str
    """The module that implements it."""
    is_ambiguous: bool = False

    @property
    def name(self) -> str:
        return f"{self.module}.{self.qualname}"

    @property
    def is_exception(self) -> bool:
        classes = definitions.ancestry(self.definition) if self.definition.is_class else []
        bases = [name for each in classes for name in definitions.base_names(each)]
        return any(name.endswith(("Exception", "Error")) for name in bases)

    @property
    def heading(self) -> str:
        name = self.name if self.is_ambiguous else self.qualname
        if self.definition.is_class:
            return f"{'exception' if self.is_exception else 'class'} `{name}`"
        return f"`{name}()`" if self.definition.is_function else f"`{name}`"

    def address_from(self, page: str) -> str:
        anchor = re.sub(r"[^\w ]", "", self.heading).lower().replace(" ", "-")
        if page == self.page:
            return f"#{anchor}"
        folder = PurePosixPath(page).parent
        return f"../{self.page}#{anchor}".removeprefix(f"../{folder}/")


def members_of(name: str) -> list[str]:
    return [f"{name}.{member}" for member in MEMBERS.get(name, "").split()]


def shared_by(name: str) -> list[str]:
    """Return the entries of other classes that also describe members of the class ``name``."""
    shared = SHARED.get(name, {})
    return [f"{owner}.{member}" for owner, names in shared.items() for member in names.split()]


@cache
def all_entries() -> dict[str, Entry]:
    found = {}
    for page, sections in PAGES.items():
        names = [name for section in sections.values() for name in section]
        entries = [_entry(page, each) for name in names for each in (name, *members_of(name))]
        counts = Counter(entry.qualname for entry in entries)
        for entry in entries:
            found[entry.name] = replace(entry, is_ambiguous=counts[entry.qualname] > 1)
    return found


def resolve(target: str, module: str, cls: str) -> Entry | None:
    """Return the entry for ``target`` in a docstring of the class ``cls`` in ``module``."""
    name = re.sub(r"^(uring|sync)\.([a-z_]+\.)*", "", target)
    candidates = [target]
    for place in (module, *SEARCHED_MODULES):
        candidates += _counterparts(f"{place}.{cls}.{name}")
        candidates += _counterparts(f"{place}.{name}")
    return next(filter(None, map(all_entries().get, candidates)), None)


def _counterparts(name: str) -> Iterator[str]:
    name = name.replace(".Async", ".")
    owner, _, member = name.rpartition(".")
    yield name
    yield from (each for each in shared_by(owner) if each.endswith(f".{member}"))
    if (cls := all_entries().get(owner)) and cls.definition.is_class:
        for base in definitions.base_names(cls.definition):
            if base != cls.qualname:
                yield from _counterparts(f"{cls.module}.{base}.{member}")


def _entry(page: str, name: str) -> Entry:
    parent, _, last = name.rpartition(".")
    if found := definitions.find(name):
        source = definitions.implementation(found) if found.is_class else found
        return Entry(page, parent, last, found, source.module)
    cls = definitions.find(parent)
    if cls is None or last not in definitions.members(cls):
        raise LookupError(f"{name} does not exist; remove it from docs/generate/api/contents.py")
    module, _, owner = parent.rpartition(".")
    source = definitions.implementing_module(cls, last)
    return Entry(page, module, f"{owner}.{last}", definitions.members(cls)[last], source)
