"""The jobs and sets that a program has declared."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Any


class Registry:
    """All names are as the program has declared them, without the environment's prefix."""

    def __init__(self) -> None:
        self.jobs: list[Any] = []
        """The instances of the subclasses of ``jobs.Job``, in the order of their declaration."""
        self.timer_sets: defaultdict[str | None, set[str]] = defaultdict(set)
        """The names of the timer sets, by their ``using`` argument."""
        self.item_sets: defaultdict[str | None, set[str]] = defaultdict(set)
        """The same for assignment sets.  Without any, the item outbox table is never queried."""
        self.expectations: dict[tuple[str, str], Callable[[], Any]] = {}
        """For each set with an ``expected`` function, by kind and name: makes its ``Entries``."""
        self.started_timers: dict[str, Any] = {}
        """For each set whose handler was started here, the client's Timers object that runs it."""
        self.on_change: Callable[[], None] = lambda: None
        """Tells the worker about a new job or set.  Any thread can call it."""

    def add_job(self, job: Any) -> None:
        self.jobs.append(job)
        self.on_change()

    def add_timer_set(self, name: str, using: str | None) -> None:
        self._add_set(self.timer_sets, name, using)

    def add_item_set(self, name: str, using: str | None) -> None:
        self._add_set(self.item_sets, name, using)

    def _add_set(self, sets: dict[str | None, set[str]], name: str, using: str | None) -> None:
        # The first use of the set reports a name that is not a string.
        if isinstance(name, str) and name not in sets[using]:
            sets[using].add(name)
            self.on_change()

    def add_expectation(self, kind: str, name: str, make_entries: Callable[[], Any]) -> None:
        if self.expectations.setdefault((kind, name), make_entries) is not make_entries:
            raise ValueError(f"the {kind} {name!r} have an expected function already")

    def sets_without_expectation(self, undeclared_timers: Iterable[str]) -> list[str]:
        kinds = {"timers": self.timer_sets, "items": self.item_sets}
        declared = {(kind, it) for kind in kinds for names in kinds[kind].values() for it in names}
        known = declared | {("timers", name) for name in undeclared_timers}
        return sorted(name for _, name in known - self.expectations.keys())

    def is_duplicate(self, job: Any) -> bool:
        """Return whether an earlier job has the same schedule or set."""
        return next((each for each in self.jobs if each.title == job.title), job) is not job
