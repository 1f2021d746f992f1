"""Keeps a class's members in the order in which its page lists them, everyday ones first."""

import inspect
import re
from pkgutil import resolve_name

_CLASS = re.compile(r"autoclass:: (\S+)\n   :members: (\w+(?:,\s+\w+)*)\n")


def listed_members(page: str) -> list[str]:
    """Return the full name of each member that the page lists under a class."""
    return [f"{cls}.{name}" for cls, names in _CLASS.findall(page) for name in _split(names)]


def with_ordered_members(page: str) -> str:
    """Give each listed member its own directive, because autodoc would sort the list."""

    def list_members(found: re.Match[str]) -> str:
        cls = resolve_name(found[1])
        lines = [f"   .. auto{_kind(getattr(cls, name))}:: {name}" for name in _split(found[2])]
        return "\n".join([f"autoclass:: {found[1]}", "", *lines, "", ""])

    return _CLASS.sub(list_members, page)


def _split(names: str) -> list[str]:
    return re.findall(r"\w+", names)


def _kind(member: object) -> str:
    if isinstance(member, property):
        return "property"
    return "method" if inspect.isfunction(member) else "attribute"
