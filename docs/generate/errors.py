"""The error codes of nodes and clients, and the exit codes of commands."""

import re
from collections.abc import Iterable, Iterator
from importlib import import_module
from pathlib import Path

import uring
from docs.generate.markdown import prose, require_described, table
from uring.cli import exit_codes
from uring.errors import ERRORS, UringError


def of_nodes() -> str:
    return _table(sorted(ERRORS.values(), key=lambda kind: kind.status))


def of_clients() -> str:
    return _table(kind for kind in _classes_with_codes() if kind.code not in ERRORS)


def _classes_with_codes() -> Iterator[type[UringError]]:
    """Search the source, because ``__subclasses__`` depends on what has been imported."""
    package = Path(uring.__file__).parent
    for path in sorted(package.rglob("*.py")):
        if re.search(r'^    code(: str)? = "', path.read_text("utf-8"), re.MULTILINE):
            module = import_module(".".join(path.relative_to(package.parent).with_suffix("").parts))
            for kind in vars(module).values():
                is_own = isinstance(kind, type) and kind.__module__ == module.__name__
                if is_own and issubclass(kind, UringError) and "code" in vars(kind):
                    yield kind


def _table(kinds: Iterable[type[UringError]]) -> str:
    rows = []
    for kind in kinds:
        if not kind.__doc__:
            raise LookupError(f"add a docstring to {kind.__module__}.{kind.__name__}")
        if kind.__name__ != kind.code.title().replace("_", ""):
            raise LookupError(f"name {kind.__name__} after its code, as errors.md promises")
        code = f"`{kind.code}`" + ("" if kind.definite else " †")  # errors.md explains the mark
        rows.append((code, kind.status, prose(kind.__doc__)))
    return table(("code", "status", "meaning"), rows)


def exit_codes_of_commands() -> str:
    codes = [value for value in vars(exit_codes).values() if isinstance(value, int)]
    require_described(codes, exit_codes.MEANINGS, "MEANINGS of src/uring/cli/exit_codes.py")
    rows = [(code, prose(text)) for code, text in sorted(exit_codes.MEANINGS.items())]
    return table(("code", "meaning"), rows)
