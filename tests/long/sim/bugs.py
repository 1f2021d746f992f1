"""Bugs to plant: small changes of the product's source, each to be found by the simulator.

The files in ``planted/`` name them by subject.  A bug that is not found within some hundred seeds
means that the simulator is too kind.

``--bugs`` prints how many seeds the simulator needs to find each bug of a layer.  ``bin/test``
checks that every patch still applies, and ``bin/test --all`` that a sample of the bugs is found.  A
patch consists of a name, a function (``@``), and the lines to remove (``-``) and add (``+``).
"""

import inspect
import textwrap
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from pkgutil import resolve_name
from types import CodeType
from typing import Any

from attrs import define, field

from tests.long.sim.runs import simulate
from tests.long.sim.world import Options, Outcome


@define
class Edit:
    """A piece of one function's source, and what the bug makes of it."""

    function: str
    """Where it is: ``package.module:Class.method``."""
    old: list[str] = field(factory=list)
    new: list[str] = field(factory=list)

    def target(self) -> Any:
        found = resolve_name(self.function)
        return found.fget if isinstance(found, property) else found

    def changed(self) -> tuple[Any, str]:
        """Return the function and the source that it has with the bug."""
        function = self.target()
        source = textwrap.dedent(inspect.getsource(function))
        old, new = "\n".join(self.old), "\n".join(self.new)
        if source.count(old) != 1:
            raise LookupError(f"{old!r} is {source.count(old)} times in {self.function}")
        return function, source.replace(old, new)

    def compiled(self) -> tuple[Any, CodeType]:
        """Return the function and the code that it has with the bug."""
        function, source = self.changed()
        module = compile(source, self.function, "exec", dont_inherit=True)
        codes = (each for each in module.co_consts if isinstance(each, CodeType))
        return function, next(code for code in codes if code.co_name == function.__name__)


def read(text: str) -> dict[str, list[Edit]]:
    """Return the bugs in a file: a name, then a function, what goes (-) and what comes (+)."""
    found: dict[str, list[Edit]] = {}
    edits: list[Edit] = []
    for line in text.splitlines():
        mark, rest = line[:2], line[2:]
        if mark == "@ ":
            edits.append(Edit(rest))
        elif mark == "- ":
            edits[-1].old.append(rest)
        elif mark == "+ ":
            edits[-1].new.append(rest)
        elif line and mark != "# ":
            edits = found[line] = []
    return found


def read_all(folder: Path) -> dict[str, list[Edit]]:
    return read("\n".join(each.read_text() for each in sorted(folder.glob("*.txt"))))


_PLANTED = Path(__file__).with_name("planted")
LAYER_BUGS = {
    "nodes": read_all(_PLANTED),
    "jobs": read_all(_PLANTED / "jobs"),
    "rings": read_all(_PLANTED / "rings"),
    "orders": read_all(_PLANTED / "orders"),
    "routers": read_all(_PLANTED / "routers"),
    "sessions": read_all(_PLANTED / "sessions"),
}
BUGS = {name: edits for bugs in LAYER_BUGS.values() for name, edits in bugs.items()}
"""Every planted bug by its name."""


@contextmanager
def planted(name: str) -> Iterator[None]:
    """Let the bug be there while this lasts, for everybody who has imported the function."""
    with ExitStack() as stack:
        for edit in BUGS[name]:
            function, code = edit.compiled()
            stack.callback(setattr, function, "__code__", function.__code__)
            function.__code__ = code
        yield


def find(name: str, options: Options, seeds: Iterable[int]) -> tuple[int, Outcome] | None:
    """Return how many seeds it took to find a bug, and what was seen; None if it was not."""
    for count, seed in enumerate(seeds, 1):
        with planted(name):
            outcome = simulate(seed, options)
        # A seed that fails without the bug as well has not found it.
        if outcome.problem and not simulate(seed, options).problem:
            return count, outcome
    return None
