"""The output of a script, which can be silenced and indented."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

LEVELS = ("DEBUG", "INFO", "WARN", "ERROR", "FATAL", "NONE")


class Output:
    """Text of one directive; at level NONE everything but errors is dropped."""

    def __init__(self) -> None:
        self.level = 0
        self._parts: list[str] = []

    @property
    def is_quiet(self) -> bool:
        """True at level NONE."""
        return self.level == len(LEVELS) - 1

    def write(self, text: str) -> None:
        """Add ``text``."""
        if not self.is_quiet:
            self._parts.append(text)

    def set_level(self, name: str) -> None:
        """Set the level to ``name``.  Raises :exc:`ValueError`."""
        if name.upper() not in LEVELS:
            raise ValueError(f"log levels must be either of [{' '.join(LEVELS)}]")
        self.level = LEVELS.index(name.upper())

    def take(self) -> str:
        """Return what has gathered and begin again."""
        text = "".join(self._parts)
        self._parts = []
        return text

    @contextmanager
    def indented(self) -> Iterator[None]:
        """Indent every line that is added inside."""
        outer, self._parts = self._parts, []
        try:
            yield
        finally:
            inner, self._parts = "".join(self._parts), outer
            self._parts += [f"  {line}\n" for line in inner.splitlines()]

    def each(self, heading: str, nodes: list[int], work: Callable[[int], None]) -> None:
        """Do ``work`` for each node; under headings if there are several."""
        for node in nodes:
            if len(nodes) == 1:
                work(node)
                continue
            self.write(f"> {node} {heading}\n")
            with self.indented():
                work(node)
