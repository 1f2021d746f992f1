"""The summary of all schedules, timer sets and assignment sets, and the pass that reads it."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Literal, NamedTuple

from attrs import evolve, frozen
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.recipes import assignments, partitions
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.schedules.keys import LIVE
from uring.errors import Forbidden, NotFound, Overloaded, Unavailable, UringError
from uring.request_handlers.assignments import count_items, counted_prefixes
from uring.request_handlers.encoding.replies import INTERNAL
from uring.request_handlers.named_sets import NAMES_MAX, set_names
from uring.request_handlers.pacing import Pace
from uring.request_handlers.partitions import read_view
from uring.request_handlers.schedules import read_schedules
from uring.request_handlers.timers.counts import count_timers

type JobKind = Literal["schedules", "timers", "assignments"]
type SummaryKind = JobKind | Literal["partitions"]
KINDS: tuple[JobKind, ...] = ("schedules", "timers", "assignments")
type View = dict[str, Any]

UNAVAILABLE_MAX = 3
"""A pass fails once this many sets in a row are unavailable, instead of waiting for each set."""

_log = Logger(namespace="uring.jobs")


class _Sets(NamedTuple):
    """A kind of job that is stored in named sets."""

    prefix: str
    read: Callable[[Engine, str, bool], Awaitable[View]]
    prefixes_of: Callable[[str], Sequence[str]]
    """Returns the prefixes that a token must cover in order to see a set."""


_SETS: dict[SummaryKind, _Sets] = {
    "timers": _Sets(timers.PREFIX, count_timers, lambda name: [f"{timers.PREFIX}{name}/"]),
    "assignments": _Sets(assignments.PREFIX, count_items, counted_prefixes),
    "partitions": _Sets(partitions.PREFIX, read_view, lambda name: [f"{partitions.PREFIX}{name}/"]),
}


@frozen
class Omission:
    """Something that a summary leaves out."""

    kind: SummaryKind
    name: str | None
    """The set's name, or None if any number of jobs of this kind may be missing."""
    code: str
    reason: str


@frozen
class Summary:
    jobs: Mapping[SummaryKind, Sequence[View]]
    left_out: Sequence[Omission] = ()
    age: float | None = None
    """How many seconds ago the pass began, or None if no suitable pass has finished."""

    @classmethod
    def missing(cls, code: str, reason: str, kinds: Sequence[SummaryKind] = KINDS) -> Summary:
        """Return a summary that leaves out everything."""
        left_out = [Omission(kind, None, code, reason) for kind in kinds]
        return cls(dict.fromkeys(kinds, ()), left_out)

    def only(self, kind: JobKind) -> Summary:
        left_out = [each for each in self.left_out if each.kind == kind]
        return evolve(self, jobs={kind: self.jobs[kind]}, left_out=left_out)

    def within(self, prefixes: tuple[str, ...]) -> Summary:
        """Return the part that a token with these prefixes may read.

        The result reveals neither the names nor the number of the other sets.
        """
        if not prefixes:
            return self

        def is_visible(kind: SummaryKind, name: str) -> bool:
            needed = _SETS[kind].prefixes_of(name) if kind in _SETS else [LIVE]
            return all(each.startswith(prefixes) for each in needed)

        jobs = {
            kind: [each for each in views if is_visible(kind, each["name"])]
            for kind, views in self.jobs.items()
        }
        left_out = [it for it in self.left_out if it.name is None or is_visible(it.kind, it.name)]
        reason = "the token's prefixes do not cover all of them"
        # The empty name stands for any set, because only a prefix of all sets can cover it.
        left_out += (
            Omission(kind, None, Forbidden.code, reason)
            for kind in jobs
            if not is_visible(kind, "")
        )
        return evolve(self, jobs=jobs, left_out=left_out)


def may_cover_a_set(prefixes: Sequence[str], kind: JobKind) -> bool:
    """Return whether a token with these prefixes could read any set of this kind whole."""
    root = _SETS[kind].prefix
    return not prefixes or any(
        root.startswith(each) or (each.startswith(root) and "/" not in each[len(root) : -1])
        for each in prefixes
    )


async def summarize(
    engine: Engine, pace: Pace, is_stale: bool, kinds: Sequence[SummaryKind]
) -> Summary:
    """Read these jobs, one set at a time.  Raises UringError if the engine cannot be read."""
    jobs: dict[SummaryKind, list[View]] = {kind: [] for kind in kinds}
    left_out = []
    for kind, sets in _SETS.items():
        if kind not in kinds:
            continue
        unavailable = 0
        names, is_complete = await set_names(engine, sets.prefix, is_stale)
        if not is_complete:
            reason = f"{sets.prefix} has more than {NAMES_MAX:,} entries; move other keys elsewhere"
            left_out.append(Omission(kind, None, Overloaded.code, reason))
        for name in names:
            await pace.step()
            try:
                jobs[kind].append(await sets.read(engine, name, is_stale))
                unavailable = 0
            except NotFound:  # Applications may store unrelated keys under the same prefix.
                continue
            except Exception as error:
                unavailable += isinstance(error, Unavailable)
                if unavailable >= UNAVAILABLE_MAX or isinstance(error, CancelledError):
                    raise
                left_out.append(_omission(kind, name, error))
    try:
        if "schedules" in kinds:
            jobs["schedules"] = await read_schedules(engine, is_stale)
    except CancelledError:
        raise
    except Exception as error:
        left_out.append(_omission("schedules", None, error))
    return Summary(jobs, left_out)


def _omission(kind: SummaryKind, name: str | None, error: Exception) -> Omission:
    """Describe an error.  Whatever one set contains, it must not hide the other sets."""
    if isinstance(error, UringError):
        return Omission(kind, name, error.code, str(error))
    _log.failure("cannot summarize the {kind} {name!r}", kind=kind, name=name)
    return Omission(kind, name, INTERNAL.code, str(INTERNAL))
