"""A timeline of the cluster events that this node saw in the last day, such as elections.

The events are kept in memory, and are only for display.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from operator import itemgetter
from typing import Any

from attrs import define, field, frozen

SILENT_SECONDS = 3.0
"""A member is shown as silent after this many seconds without a health report from it."""
KEPT_SECONDS = 86_400.0
EVENTS_MAX = 2000
"""The maximum number of events to keep."""
_CANDIDATES = ("PreCandidate", "Candidate")


@frozen
class Seen:
    """The last health report of one member."""

    heard: float | None
    """When the report arrived, in seconds on the node's clock, or None if there is no report."""
    role: str = "Follower"
    term: int = 0
    uptime: float = 0.0
    faults: tuple[str, ...] = ()


@define
class _Member:
    """A member's last known state.  Each change of this state adds an event to the timeline."""

    patience: float
    """When this node started or resumed observing the member.  Silence is measured from then."""
    silent: bool = False
    uptime: float = 0.0
    faults: tuple[str, ...] = ()


@define
class Timeline:
    """Records cluster events.  All times are in seconds on the node's clock."""

    _id: int
    """This node's ID."""
    _began: float
    _events: deque[tuple[float, dict[str, Any]]] = field(
        factory=lambda: deque(maxlen=EVENTS_MAX), init=False
    )
    """The (time, JSON-ready description) of each event."""
    _members: dict[int, _Member] = field(factory=dict, init=False)
    _campaigning: set[int] = field(factory=set, init=False)
    _leader: int = field(default=0, init=False)
    _swept: float | None = field(default=None, init=False)
    _dropped: float = field(default=float("-inf"), init=False)
    """The time of the newest event that was dropped."""

    def leader(self, now: float, leader: int, term: int) -> None:
        """Record an event if the leader has changed.  ``leader`` is 0 if there is none."""
        was, self._leader = self._leader, leader
        if leader != was:
            text = f"{leader} leads in term {term}" if leader else f"{was} lost the leadership"
            self._note(now, "leader", text, leader=leader or None, was=was or None, term=term)

    def role(self, now: float, node: int, role: str, term: int) -> None:
        """Record an event if ``role`` shows that ``node`` has just started an election."""
        if role not in _CANDIDATES:
            self._campaigning.discard(node)
        elif node not in self._campaigning:
            self._campaigning.add(node)
            self._note(now, "campaign", f"{node} starts an election", node=node, term=term)

    def sweep(self, now: float, members: Mapping[int, Seen]) -> None:
        """Record events for members whose state has changed.  Called about once per second.

        If a call comes much later, this node was itself suspended.  The other members are then not
        reported as silent for that time.
        """
        before, self._swept = self._swept, now
        if before is not None and now - before > SILENT_SECONDS:
            seconds = round(now - before, 1)
            text = f"{self._id} stalled for {seconds} s"
            self._note(now, "stalled", text, node=self._id, seconds=seconds)
            for known in self._members.values():
                known.patience = now
        self._membership(now, members)
        for node, seen in sorted(members.items()):
            self._compare(now, node, self._members[node], seen)
        while self._events and now - self._events[0][0] > KEPT_SECONDS:
            self._dropped, _ = self._events.popleft()

    def _membership(self, now: float, members: Iterable[int]) -> None:
        first = not self._members
        for node in sorted(set(members) - self._members.keys()):
            self._members[node] = _Member(patience=now)
            if not first:
                self._note(now, "joined", f"{node} became a member", node=node)
        for node in sorted(self._members.keys() - set(members)):
            del self._members[node]
            self._campaigning.discard(node)
            self._note(now, "left", f"{node} was removed", node=node)

    def _compare(self, now: float, node: int, known: _Member, seen: Seen) -> None:
        heard = known.patience if seen.heard is None else max(seen.heard, known.patience)
        silent = now - heard > SILENT_SECONDS
        if silent:
            if not known.silent:
                self._note(heard, "silent", f"{node} stopped responding", node=node)
            known.silent = True
            return
        if known.silent:
            if seen.heard is None or seen.heard <= known.patience:
                # This node was suspended, which restarted the silence timer.  No report has arrived
                # since then, so the member is still silent.
                return
            self._note(seen.heard, "heard", f"{node} responds again", node=node)
            known.silent = False
        if seen.uptime < known.uptime:
            self._note(now, "restarted", f"{node} was restarted", node=node)
        known.uptime = seen.uptime
        if node != self._id:
            # Ignore the reported role if there is a leader by now.  A report can be a second old,
            # so it may show a candidate in an election that is already over.
            self.role(now, node, "" if self._leader else seen.role, seen.term)
        for fault in sorted(set(seen.faults) - set(known.faults)):
            self._note(now, "fault", f"{node}: {fault}", node=node, fault=fault)
        for fault in sorted(set(known.faults) - set(seen.faults)):
            self._note(now, "mended", f"{node}, over now: {fault}", node=node, fault=fault)
        known.faults = seen.faults

    def _note(self, at: float, kind: str, text: str, **about: Any) -> None:
        if len(self._events) == EVENTS_MAX:
            self._dropped = self._events[0][0]
        self._events.append((at, {"kind": kind, "text": f"node {text}", **about}))

    def shown(self, now: float, last: float = KEPT_SECONDS) -> dict[str, Any]:
        """Return the events of the past ``last`` seconds, oldest first, ready for JSON.

        Times are given as seconds ago.  The list of events is complete from ``since`` onward.
        ``leader`` and ``members`` describe the current state.
        """
        since = max(self._began, self._dropped, now - min(last, KEPT_SECONDS))
        return {
            "node": self._id,
            "since": round(now - since, 3),
            "silent_after": SILENT_SECONDS,
            "leader": self._leader or None,
            "members": [
                {"id": node, "silent": known.silent, "faults": list(known.faults)}
                for node, known in sorted(self._members.items())
            ],
            "events": [
                {"ago": round(now - at, 3), **event}
                for at, event in sorted(self._events, key=itemgetter(0))
                if now - at <= last
            ],
        }
