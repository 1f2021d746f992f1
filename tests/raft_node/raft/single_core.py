"""A single core whose messages come from the test."""

from collections.abc import Sequence
from random import Random
from typing import Any, cast

from tests.support.memory_storage import MemoryStorage
from uring.raft_node.raft.membership import decode_conf_change
from uring.raft_node.raft.messages import AnyMessage, Message, Vote, VoteResponse
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.read_queue import ReadState
from uring.raft_node.raft.ready import Ready
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.raft.types import ConfState, Entry, EntryKind, HardState, Role


class CoreStorage(MemoryStorage):
    """Storage that begins with a membership and no snapshot."""

    def __init__(self, conf_state: ConfState) -> None:
        super().__init__()
        self.conf_state = conf_state

    def initial_state(self) -> tuple[HardState, ConfState]:
        return super().initial_state()[0], self.conf_state


class SingleCore:
    """A core with a log of the given ``terms`` (at indexes 1, 2, ...), committed up to ``commit``.

    Its writes are done at once; ``applied`` gathers the entries it applies.
    """

    def __init__(
        self,
        node: int = 1,
        voters: tuple[int, ...] = (1, 2, 3),
        *,
        learners: tuple[int, ...] = (),
        conf_state: ConfState | None = None,
        terms: Sequence[int] = (),
        term: int | None = None,
        vote: int = 0,
        commit: int = 0,
        **settings: Any,
    ) -> None:
        self.storage = CoreStorage(conf_state or ConfState(voters=voters, learners=learners))
        self.storage.append([Entry(each, place) for place, each in enumerate(terms, 1)])
        if term is None:
            term = terms[-1] if terms else 0
        if term or vote or commit:
            self.storage.set_hard_state(HardState(term, vote, commit))
        merged: dict[str, Any] = {"check_quorum": False, "pre_vote": False, **settings}
        self.settings = RaftSettings(node_id=node, **merged)
        self.raw = RawNode(self.settings, self.storage, Random(node))
        self.applied: list[Entry] = []
        self.read_states: list[ReadState] = []

    @property
    def role(self) -> Role:
        return self.raw.role

    def step(self, message: AnyMessage) -> None:
        self.raw.step(message)

    def take(self) -> list[Message]:
        """Do everything the core wants done and return what it sent."""
        sent: list[AnyMessage] = []
        while self.raw.has_ready():
            ready = self.raw.ready()
            self.read_states.extend(ready.read_states)
            sent += ready.messages
            sent += self.write(ready)
            if ready.apply is not None:
                for entry in ready.apply.entries:
                    self.applied.append(entry)
                    if entry.kind is not EntryKind.NORMAL:
                        self.raw.apply_conf_change(decode_conf_change(entry.data))
                self._deliver(ready.apply.responses)
        return cast("list[Message]", sent)

    def write(self, ready: Ready) -> list[AnyMessage]:
        """Write what ``ready`` asks for; return what is sent after it."""
        work = ready.append
        if work is None:
            return []
        if work.snapshot is not None:
            self.storage.apply_snapshot(work.snapshot)
        self.storage.append(work.entries)
        if work.hard_state is not None:
            self.storage.set_hard_state(work.hard_state)
        return self._deliver(work.responses)

    def _deliver(self, responses: Sequence[AnyMessage]) -> list[AnyMessage]:
        for response in responses:
            if response.to == self.raw.id:
                self.step(response)
        return [response for response in responses if response.to != self.raw.id]

    def taken[M](self, kind: type[M]) -> list[M]:
        """Do everything and return the messages of one kind."""
        return [message for message in self.take() if isinstance(message, kind)]

    def tick(self, ticks: int = 1) -> None:
        for _ in range(ticks):
            self.raw.tick()

    def lead(self, voters: Sequence[int] = (2, 3)) -> SingleCore:
        """Let it win an election with the votes of ``voters``; its messages are dropped."""
        self.raw.campaign()
        self.take()
        for voter in voters:
            self.step(VoteResponse(to=self.raw.id, from_=voter, term=self.raw.term))
        self.take()
        if not self.raw.is_leader:
            raise AssertionError("not elected")
        return self

    def log(self) -> list[tuple[int, int]]:
        """Return the (term, index) of every entry on its disk."""
        storage = self.storage
        entries = storage.entries(storage.first_index(), storage.last_index() + 1, 2**64 - 1)
        return [(entry.term, entry.index) for entry in entries]


def vote_request(term: int, *, from_: int = 2, last: tuple[int, int] = (0, 0)) -> Vote:
    """Return a request for node 1's vote by a candidate whose log ends in (term, index)."""
    return Vote(to=1, from_=from_, term=term, last_term=last[0], last_index=last[1])
