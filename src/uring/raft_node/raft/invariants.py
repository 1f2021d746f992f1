"""Runtime checks of Raft's invariants.

A violation means that consistency is lost or about to be lost, so the node must stop without
writing anything more.
"""

from collections.abc import Sequence
from typing import NoReturn

from uring.raft_node.raft.types import Entry, HardState


class InvariantViolation(Exception):
    """The node has reached a state that Raft rules out.

    ``section`` is the section or figure of the Raft paper that states the violated rule.
    """

    stops_node = True
    """Tells code that catches this exception that it must still stop the node."""

    def __init__(self, section: str, text: str) -> None:
        super().__init__(f"{text} (Raft paper, {section})")
        self.section = section
        self.text = text


class LogDiverged(InvariantViolation):
    """An invariant violation caused by a disk that lost data or was restored from a copy.

    See ``divergence.py``.
    """


def violated(section: str, text: str) -> NoReturn:
    """Raise :exc:`InvariantViolation`."""
    raise InvariantViolation(section, text)


def check_hard_state(before: HardState, after: HardState) -> None:
    """Check that the term and commit index never decrease, and a term's vote never changes."""
    if after.term < before.term:
        violated("figure 2", f"term fell from {before.term} to {after.term}")
    if after.term == before.term and before.vote not in (0, after.vote):
        violated("5.2", f"vote of term {after.term} changed from {before.vote} to {after.vote}")
    if after.commit < before.commit:
        violated("figure 2", f"commit index fell from {before.commit} to {after.commit}")


def check_contiguous(first: int, entries: Sequence[Entry]) -> None:
    """Check that ``entries`` start at ``first``, have no gaps, and do not decrease in term.

    The check is approximate: it compares only the first and the last entry.
    """
    last = entries[-1]
    if entries[0].index != first or last.index != first + len(entries) - 1:
        violated(
            "5.3",
            f"{len(entries)} entries, {entries[0].index} to {last.index}, do not fit at {first}",
        )
    if last.term < entries[0].term:
        violated("5.3", f"terms fall from {entries[0].term} to {last.term} along the log")
