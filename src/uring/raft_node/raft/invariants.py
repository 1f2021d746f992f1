"""Invariants of Raft, checked wherever a bug could violate them.

After a violation, safety is lost or about to be lost: the node must stop and write nothing more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NoReturn

from uring.raft_node.raft.types import Entry, HardState


class InvariantViolation(Exception):
    """A state that Raft rules out; ``section`` is the place in the paper."""

    stops_node = True
    """The node must stop, even if this error is caught."""

    def __init__(self, section: str, text: str) -> None:
        super().__init__(f"{text} (Raft paper, {section})")
        self.section = section
        self.text = text


class LogDiverged(InvariantViolation):
    """A violation that a lost or copied disk explains; see ``divergence.py``."""


def violated(section: str, text: str) -> NoReturn:
    """Raise :exc:`InvariantViolation`."""
    raise InvariantViolation(section, text)


def check_hard_state(before: HardState, after: HardState) -> None:
    """The term and the commit index never decrease, and a vote never changes within a term."""
    if after.term < before.term:
        violated("figure 2", f"term fell from {before.term} to {after.term}")
    if after.term == before.term and before.vote not in (0, after.vote):
        violated("5.2", f"vote of term {after.term} changed from {before.vote} to {after.vote}")
    if after.commit < before.commit:
        violated("figure 2", f"commit index fell from {before.commit} to {after.commit}")


def check_contiguous(first: int, entries: Sequence[Entry]) -> None:
    """Indexes have no gaps and terms never decrease; only the first and last entry are checked."""
    last = entries[-1]
    if entries[0].index != first or last.index != first + len(entries) - 1:
        violated(
            "5.3",
            f"{len(entries)} entries, {entries[0].index} to {last.index}, do not fit at {first}",
        )
    if last.term < entries[0].term:
        violated("5.3", f"terms fall from {entries[0].term} to {last.term} along the log")
