"""Finds the differences between a set and what the program expects.

The program keeps running, so the database and the cluster are never read at the same moment.  One
pass over both finds the suspects.  A suspect is a difference only if its entry is the same before
and after another call of the ``expected`` function, and no change for it waits in an outbox.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from typing import Any, NamedTuple

from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.application.reconciliation.outboxes import waiting_names
from uring.integrations.application.reconciliation.rules import Expectation, Kind, Stored, classify
from uring.utils.batching import slices

ROUNDS = 5
"""How often an entry that keeps changing is compared."""
BATCH_NAMES = 500
CHUNK_NAMES = 50_000
"""How many suspects are confirmed by one call of the function.  This limits the memory."""
PROGRESS_SECONDS = 2.0


class ProgressLog:
    """Reports the first step of each phase, and then one step every few seconds."""

    def __init__(self, entries: Entries, write: Callable[[str], object]) -> None:
        self._title = entries.title
        self._clock = entries.application.context.runtime.seconds
        self._write = write
        self._phase = ""
        self._due = 0.0

    def note(self, phase: str, count: int) -> None:
        if phase != self._phase or self._clock() >= self._due:
            self._phase = phase
            self._due = self._clock() + PROGRESS_SECONDS
            self._write(f"{self._title}: {phase} {count:,}")


class Difference(NamedTuple):
    name: str
    kind: Kind
    stored: Stored


def find_suspects(entries: Entries, progress: ProgressLog) -> list[str]:
    expected = read_expected(entries, progress)
    suspects = []
    count = 0
    for page in entries.pages():
        now = entries.now()
        for name, stored in page.items():
            if classify(expected.pop(name, None), stored, now, force=True):
                suspects.append(name)
        count += len(page)
        progress.note("compared", count)
    suspects.extend(expected)
    return suspects


def confirm(entries: Entries, progress: ProgressLog, suspects: Collection[str]) -> dict[str, Kind]:
    """Return how the suspects really differ."""
    found: dict[str, Kind] = {}
    for chunk in slices(sorted(suspects), CHUNK_NAMES):
        names = set(chunk)
        for _ in range(ROUNDS):
            confirmation = Confirmation(entries, progress, names)
            for batch in confirmation.differences():
                found |= {each.name: each.kind for each in batch}
            names = confirmation.undecided
            if not names:
                break
        for name in names - confirmation.set_again:
            found[name] = "skipped"
    return found


def read_expected(
    entries: Entries,
    progress: ProgressLog,
    names: Collection[str] | None = None,
    on_entry: Callable[[str, Any], object] = lambda name, value: None,
) -> dict[str, Expectation]:
    """Call the function, and return what it expects of all entries, or of those in ``names``."""
    application = entries.application
    expected: dict[str, Expectation] = {}
    with closing(application.iterate(entries.function)) as pairs:
        for count, pair in enumerate(pairs, 1):
            if not isinstance(pair, tuple | list) or len(pair) != 2 or not isinstance(pair[0], str):
                raise TypeError(
                    f"the expected function of {entries.title} must yield pairs whose first "
                    f"element is a name, which is a string, not {pair!r:.100}"
                )
            name, value = pair
            if names is None or name in names:
                _add(entries, expected, name, value)
                on_entry(name, value)
            if count % BATCH_NAMES == 0:
                progress.note("read from the database", count)
                # Let an asyncio program serve its requests and renew its leases.
                application.backend.wait(application.context.runtime.sleep(0))
    return expected


def _add(entries: Entries, expected: dict[str, Expectation], name: str, value: Any) -> None:
    subject = f"the expected function of {entries.title} has yielded {name!r:.100}"
    try:
        expectation = entries.expectation(name, value)
    except (ValueError, TypeError) as error:
        kind = TypeError if isinstance(error, TypeError) else ValueError
        raise kind(f"{subject}, which is not valid: {error}") from None
    if expected.setdefault(name, expectation) != expectation:
        raise ValueError(f"{subject} twice, with different values")


class Confirmation:
    """Reads the suspects' entries, and then what the program expects of them."""

    def __init__(
        self,
        entries: Entries,
        progress: ProgressLog,
        names: Collection[str],
        on_entry: Callable[[str, Any], object] = lambda name, value: None,
        *,
        force: bool = False,
    ) -> None:
        self.undecided: set[str] = set()
        """The suspects that differ, but whose entries have changed since the first read."""
        self.set_again: set[str] = set()
        """Those of them that were set meanwhile, and are newer than what the function has read."""
        self._entries = entries
        self._progress = progress
        self._force = force
        self._before: dict[str, tuple[int, int]] = {}
        # The cluster comes first.  If a timer has finished by then, the function sees its effect.
        for batch in slices(sorted(names), BATCH_NAMES):
            for name, stored in entries.read(batch).items():
                self._before[name] = stored.identity, stored.stage
            progress.note("read again", len(self._before))
        self.expected = read_expected(entries, progress, names, on_entry)

    def differences(self) -> Iterator[list[Difference]]:
        """Yield the confirmed differences in batches, each of which was just read again."""
        waiting = waiting_names(self._entries)
        names = [name for name in self._before if name not in waiting]
        for count, batch in enumerate(slices(names, BATCH_NAMES), 1):
            after = self._entries.read(batch)
            now = self._entries.now()
            yield [it for name in batch if (it := self._difference(name, after[name], now))]
            self._progress.note("finished", min(count * BATCH_NAMES, len(names)))

    def _difference(self, name: str, stored: Stored, now: int) -> Difference | None:
        expected = self.expected.get(name)
        kind = classify(expected, stored, now, self._force)
        if kind is None:
            return None
        identity, stage = self._before[name]
        # A recurring timer may run more often than the function can be called.  That matters only
        # if a run may have done the work of the one-off timer that is to replace it.
        may_advance = stored.is_recurring and (expected is None or expected.is_recurring)
        if identity == stored.identity and (may_advance or stage == stored.stage):
            return Difference(name, kind, stored)
        self.undecided.add(name)
        if stored.exists and identity != stored.identity:
            self.set_again.add(name)
        return None
