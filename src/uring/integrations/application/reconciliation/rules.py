"""Decides how a stored timer or item differs from the expected one."""

import hashlib
from typing import Literal, NamedTuple

import msgspec

from uring.core.recipes.jobs.timers import Record

type Kind = Literal["missing", "changed", "extra", "given_up", "skipped"]
type State = Literal["waiting", "retrying", "running", "given_up"]
TOLERANCE_MS = 1000


class Expectation(msgspec.Struct, frozen=True, gc=False):
    """What the function has yielded.  It is small, because one is kept for every entry."""

    fingerprint: bytes
    due: int | None = None
    """The due time, if it was given with ``at=``."""
    is_recurring: bool = False


class Stored(NamedTuple):
    """The part of a stored entry that a comparison needs."""

    state: State = "waiting"
    """Items and snoozed timers count as waiting.  A cancelled timer can still be running."""
    fingerprint: bytes = b""
    revision: int = 0
    record: Record | None = None
    claim_revision: int = 0
    is_recorded: bool = False
    """Whether an atomic job has already committed the timer's current run."""
    has_call: bool = False
    """Whether a call of ``on_give_up`` is pending or running."""

    @property
    def exists(self) -> bool:
        return self.revision > 0

    @property
    def is_recurring(self) -> bool:
        return self.record is not None and self.record.is_recurring

    @property
    def identity(self) -> int:
        """A number that changes if the entry is set or deleted."""
        return hash((self.record.id if self.record else None, self.fingerprint))

    @property
    def stage(self) -> int:
        """A number that changes with each step of a timer that can change what is expected.

        One more failed attempt is no such step.  Otherwise, a timer that is retried more quickly
        than the function returns could never be compared.
        """
        record = self.record
        if record is None:
            return hash((self.state, self.has_call))
        run = record.due, record.snoozes, record.failed and record.attempts
        return hash((run, self.is_recorded, self.has_call))


ABSENT = Stored()


def classify(
    expected: Expectation | None, stored: Stored, now: int, force: bool = False
) -> Kind | None:
    """Return the list of the report in which an entry belongs, or None if it agrees."""
    kind = _difference(expected, stored, now, force)
    if kind is None or kind == "given_up":
        return kind
    if stored.has_call or stored.state == "running":
        return "skipped"
    return kind if force or kind == "missing" or stored.state == "waiting" else "skipped"


def _difference(expected: Expectation | None, stored: Stored, now: int, force: bool) -> Kind | None:
    if expected is None:
        return "extra" if stored.exists and stored.state != "given_up" else None
    # A worker would skip the recorded run.  Only a recurring timer has another one after it.
    is_used_up = stored.is_recorded and not stored.is_recurring
    # A running job may be about to set its timer again.  But a restored cluster has the claims of
    # jobs that ended long ago, until their leases expire, so a forced repair waits to find out.
    if stored.state == "running" and not force:
        is_used_up = False
    if not stored.exists or is_used_up:
        return "missing"
    if expected.fingerprint != stored.fingerprint or not _is_due_at(expected.due, stored, now):
        return "changed"
    return "given_up" if stored.state == "given_up" else None


def _is_due_at(due: int | None, stored: Stored, now: int) -> bool:
    record = stored.record
    if due is None or record is None or abs(record.due - due) < TOLERANCE_MS:
        return True
    was_attempted = record.past_attempts > 0 or record.snoozes > 0 or stored.state == "retrying"
    return was_attempted and max(record.due, due) <= now


def timer_fingerprint(record: Record) -> bytes:
    """Return a hash of everything that is compared, except for the due time."""
    timetable = record.timetable
    zone = timetable.zone if timetable.cron else None
    return fingerprint(record.data, record.concurrency_key, timetable.cron, timetable.every, zone)


def fingerprint(data: str | bytes | msgspec.Raw, *options: object) -> bytes:
    return hashlib.blake2b(ascii((_canonical(data), options)).encode(), digest_size=16).digest()


def _canonical(text: str | bytes | msgspec.Raw) -> bytes | None:
    """Return JSON in a form that does not depend on spaces or the order of keys."""
    try:
        return msgspec.json.encode(msgspec.json.decode(text), order="sorted")
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None
