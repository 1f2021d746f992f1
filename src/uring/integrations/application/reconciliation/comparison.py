"""Finds the differences between a set and what the program expects.

The program keeps running, so the database and the cluster are never read at the same moment.  One
pass over both finds the suspects.  A suspect is a difference only if its entry is the same before
and after another call of the ``expected`` function, and no change for it waits in an outbox.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from typing import Any, Literal, NamedTuple, TypeAlias

from uring.integrations.application.reconciliation.entries import Entries, Stored
from uring.integrations.sql.outbox import outbox_of
from uring.integrations.sql.table_access import Access
from uring.utils.batching import batched

Kind: TypeAlias = Literal["missing", "changed", "extra"]
BATCH_NAMES = 500
CHUNK_NAMES = 50_000
"""How many suspects are confirmed by one call of the function.  This limits the memory."""
PROGRESS_SECONDS = 2.0


class Progress:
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
    stored: Stored | None


def classify(expected: bytes | None, stored: Stored | None) -> Kind | None:
    """Return how an entry differs from the expected fingerprint, or None to leave it alone."""
    if stored is None:
        return None if expected is None else "missing"
    if expected is not None and stored.recorded_run is not None:
        return "missing"  # it would be skipped
    if stored.is_active or expected in stored.fingerprints:
        return None
    return "extra" if expected is None else "changed"


def find_suspects(entries: Entries, progress: Progress) -> dict[str, Kind]:
    expected = read_expected(entries, progress)
    suspects: dict[str, Kind] = {}
    count = 0
    for page in entries.pages():
        for name, stored in page.items():
            if kind := classify(expected.pop(name, None), stored):
                suspects[name] = kind
        count += len(page)
        progress.note("compared", count)
    while expected:
        suspects[expected.popitem()[0]] = "missing"
    return suspects


def read_expected(
    entries: Entries,
    progress: Progress,
    names: Collection[str] | None = None,
    on_entry: Callable[[str, Any], object] = lambda name, value: None,
) -> dict[str, bytes]:
    """Call the function, and return the fingerprints of all entries, or of those in ``names``."""
    application = entries.application
    expected: dict[str, bytes] = {}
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


def _add(entries: Entries, expected: dict[str, bytes], name: str, value: Any) -> None:
    subject = f"the expected function of {entries.title} has yielded {name!r:.100}"
    try:
        fingerprint = entries.fingerprint(name, value)
    except (ValueError, TypeError) as error:
        kind = TypeError if isinstance(error, TypeError) else ValueError
        raise kind(f"{subject}, which is not valid: {error}") from None
    if expected.setdefault(name, fingerprint) != fingerprint:
        raise ValueError(f"{subject} twice, with different values")


class Confirmation:
    """Reads the suspects' entries, and then what the program expects of them."""

    def __init__(
        self,
        entries: Entries,
        progress: Progress,
        names: Collection[str],
        on_entry: Callable[[str, Any], object] = lambda name, value: None,
    ) -> None:
        self.undecided: set[str] = set()
        """The suspects that differ, but whose entries have changed since the first read."""
        self._entries = entries
        self._progress = progress
        self._names = names
        self._before: dict[str, int] = {}
        # The cluster comes first.  If a timer has finished by then, the function sees its effect.
        for count, batch in enumerate(batched(list(names), BATCH_NAMES), 1):
            self._before |= {name: it.version for name, it in entries.read(batch).items()}
            progress.note("read again", min(count * BATCH_NAMES, len(names)))
        self.expected = read_expected(entries, progress, names, on_entry)

    def differences(self) -> Iterator[list[Difference]]:
        """Yield the confirmed differences in batches, each of which was just read again."""
        waiting = waiting_names(self._entries)
        names = [name for name in self._names if name not in waiting]
        for count, batch in enumerate(batched(names, BATCH_NAMES), 1):
            after = self._entries.read(batch)
            yield [it for name in batch if (it := self._difference(name, after.get(name)))]
            self._progress.note("finished", min(count * BATCH_NAMES, len(names)))

    def _difference(self, name: str, stored: Stored | None) -> Difference | None:
        kind = classify(self.expected.get(name), stored)
        if kind is None:
            return None
        if self._before.get(name) != (stored and stored.version):
            self.undecided.add(name)
            return None
        return Difference(name, kind, stored)


def waiting_names(entries: Entries) -> set[str]:
    """Return the names of the entries for which a change waits in an outbox."""
    names: set[str] = set()
    for backend in entries.application.used_databases(entries.using):
        outbox = outbox_of(backend, entries.outbox_name)
        if outbox.access() in (Access.WRITABLE, Access.READ_ONLY):
            names.update(outbox.table.names(entries.outbox_name).values())
    return names
