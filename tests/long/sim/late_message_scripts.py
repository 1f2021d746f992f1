"""Scripts of messages that come late, and of what a log holds that has been overtaken."""

from collections.abc import Generator
from random import Random
from typing import TYPE_CHECKING, Any

from attrs import evolve

from tests.long.sim.script_runner import Condition, Play, Script, ScriptRunner, between, is_durable
from uring.raft_node.peers.messages import Forward, SnapshotChunk
from uring.raft_node.raft.messages import (
    Append,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    ReadIndexResponse,
    TimeoutNow,
    Vote,
)

if TYPE_CHECKING:
    from tests.long.sim.process import Life


def _leader_and_another(
    runner: ScriptRunner, random: Random
) -> Generator[tuple[Condition, float], None, tuple[Life, Life]]:
    """Wait for a settled leader, and return it with another voter."""
    leader = yield from runner.wait_for_leader()
    voters = leader.node.raft.conf_state.voters
    other = runner.life(random.choice([voter for voter in voters if voter != leader.id]))
    assert other is not None
    return leader, other


def late_read_index(runner: ScriptRunner, random: Random) -> Script:
    """The answer to a first ReadIndex comes when a later read waits for another one.

    Meanwhile something was committed that the follower has not heard of.
    """
    a, b = yield from _leader_and_another(runner, random)
    kept: list[Any] = []
    is_behind = False

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if receiver is not b:
            return False
        if type(message) is ReadIndexResponse and (is_behind or not kept):
            if not kept:
                runner.keep(sender, receiver, message)
            kept.append(message)
            return True
        return is_behind and type(message) in (Append, Heartbeat)

    runner.lose(lost)
    runner.read(b)
    yield lambda: kept and not b.node.reads.waiting, 2.0
    is_behind = True
    commit = a.node.raft.commit
    runner.write(a)
    yield lambda: a.node.raft.commit > commit, 1.0
    runner.read(b)
    yield lambda: len(kept) > 1, 1.0
    runner.deliver()
    yield from runner.sleep(0.1)


def late_heartbeat_answers(runner: ScriptRunner, random: Random) -> Script:
    """A leader is overtaken without hearing of it; answers to its older heartbeats still come.

    They confirm that it led when they were sent, and say nothing about reads that came later.
    """
    a = yield from runner.wait_for_leader()
    term, voters = a.node.raft.term, [i for i in a.node.raft.conf_state.voters if i != a.id]
    random.shuffle(voters)
    late = {*voters[: (len(voters) + 1) // 2]}
    """Those whose answers come late; the others and the leader are a majority."""
    is_cut = False

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        answer = type(message) is HeartbeatResponse and receiver is a and message.context
        if answer and sender.id in late:
            runner.keep(sender, receiver, message)
            return True
        return is_cut and between(sender, receiver, {a.id}) and type(message) is not TimeoutNow

    runner.lose(lost)
    runner.read(a)
    yield lambda: not a.node.reads.waiting and runner.kept_of(HeartbeatResponse) == late, 1.0
    is_cut = True
    a.node.engine.transfer_leadership(voters[-1]).addErrback(lambda failure: None)
    commit = a.node.raft.commit
    yield lambda: runner.leads(voters[-1], term) and runner.world.properties.highest > commit, 1.0
    runner.read(a)
    yield from runner.sleep(0.01)
    runner.deliver()
    yield from runner.sleep(0.1)


def late_batch(runner: ScriptRunner, random: Random) -> Script:
    """A copy of a batch reaches the leader when its proposer has restarted and proposed others."""
    a, b = yield from _leader_and_another(runner, random)
    last = b.node.command_batches._sequence

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if type(message) is Forward and sender is b and message.sequence > last:
            runner.keep(sender, receiver, message)
        return False

    runner.lose(lost)
    runner.write(b)
    yield lambda: runner.kept_of(Forward) and not b.node.command_batches.waiting, 1.0
    runner.restart(b, random)
    yield lambda: (life := runner.life(b.id)) is not None and life.node.raft.leader_id == a.id, 4.0
    again = runner.life(b.id)
    assert again is not None
    # As many as before: a record of the old life must not be taken for one of the new.
    runner.write(again, random.randrange(1, 4))
    yield (
        lambda: again.node.command_batches._sequence and not again.node.command_batches.waiting,
        1.0,
    )
    runner.deliver()
    yield from runner.sleep(0.1)


def tail_above_snapshot(runner: ScriptRunner, random: Random) -> Script:
    """A leader is cut off with a long tail that nobody else has, and gets a snapshot of less.

    It restarts at once: nothing of its tail may be there again.
    """
    a = yield from runner.wait_for_leader()
    term, index = a.node.raft.term, a.node.raft.last_index + 1
    cut = {a.id}
    runner.lose(lambda sender, receiver, message: between(sender, receiver, cut))
    runner.write(a, 20)
    yield lambda: a.alive and is_durable(a, index + 18, term), 1.5
    yield lambda: runner.successor(term) is not None, 4.0
    b = runner.successor(term)
    assert b is not None
    for life in runner.world.lives():
        if life is not a:
            life.later(0.2, "", lambda life=life: _shorten(life))  # type: ignore[misc]
    runner.write(b, 3)
    yield lambda: b.directory.log.first_index() > index, 2.0
    cut = set()
    installed = a.directory.state.installed
    yield lambda: a.alive and a.directory.state.installed != installed, 4.0
    yield lambda: a.alive and not a.node.context.installing, 1.0
    runner.restart(a, random)
    yield lambda: runner.life(a.id) is not None, 4.0


def late_snapshot(runner: ScriptRunner, random: Random) -> Script:
    """A snapshot arrives a second time when the follower has newer entries, and no older ones."""
    a, b = yield from _leader_and_another(runner, random)
    cut, before = {b.id}, b.directory.state.installed

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if type(message) is SnapshotChunk and receiver is b:
            runner.keep(sender, receiver, message)
        return between(sender, receiver, cut)

    runner.lose(lost)
    runner.write(a, 6)
    last = a.node.raft.last_index + 3
    yield lambda: a.alive and a.directory.state.applied_index >= last, 1.0
    a.later(0.0, "", lambda: _shorten(a))
    yield lambda: a.directory.log.first_index() > last, 1.0
    cut = set()
    yield lambda: b.alive and b.directory.state.installed != before, 4.0
    runner.write(a, 3)
    index = b.directory.state.applied_index
    yield lambda: b.alive and b.directory.state.applied_index >= index + 3, 2.0
    b.later(0.0, "", lambda: _shorten(b))
    yield lambda: b.directory.log.first_index() > index + 1, 1.0
    runner.deliver()
    yield from runner.sleep(0.5)


def late_acknowledgements(runner: ScriptRunner, random: Random) -> Script:
    """A follower gets a snapshot of less than its log has, because its answers come late.

    They are counted afterwards, so the log must still have what they acknowledge.
    """
    a, b = yield from _leader_and_another(runner, random)
    raft, voters = a.node.raft, a.node.raft.conf_state.voters
    index = limit = raft.last_index
    few = [i for i in voters if i not in (a.id, b.id)][: len(voters) // 2 - 1]
    """The nodes that get all entries; with the leader and the follower they are a majority."""

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if sender is b and type(message) is AppendResponse:
            runner.keep(sender, receiver, message)
            return True
        if type(message) is not Append:
            return False
        if receiver is b:
            return bool(message.commit > index)
        is_new = message.entries and message.entries[-1].index > limit
        return bool(is_new and receiver.id not in few)

    runner.lose(lost)
    runner.write(a, 9)
    yield lambda: b.alive and b.directory.log.last_index() >= index + 5, 1.0
    limit = index + 3
    yield lambda: a.alive and a.directory.state.applied_index >= limit, 2.0
    a.later(0.0, "", lambda: _shorten(a))
    yield lambda: a.alive and a.directory.log.first_index() > limit, 1.0
    runner.world.network.reset(a, b)
    yield lambda: b.alive and b.node.raft.commit >= limit, 3.0
    until = runner.world.now + 0.2
    yield lambda: runner.world.now > until and not b.node.context.installing, 1.0
    runner.deliver()
    yield lambda: a.alive and raft.commit >= index + 5, 1.0


def longer_log(runner: ScriptRunner, random: Random) -> Script:
    """A leader is cut off with a long tail, and campaigns when its successor is cut off.

    Its log is longer than those of the others, which have the committed entries of a later term.
    """
    a = yield from runner.wait_for_leader()
    term, index, cut, is_alone = a.node.raft.term, a.node.raft.last_index + 1, {a.id}, False

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        is_vote_of_others = type(message) is Vote and sender is not a
        return between(sender, receiver, cut) or (is_alone and is_vote_of_others)

    runner.lose(lost)
    runner.write(a, 9)
    yield lambda: a.alive and is_durable(a, index + 7, term), 1.0
    yield lambda: (b := runner.successor(term)) is not None and b.node.raft.commit >= index, 4.0
    b = runner.successor(term)
    assert b is not None
    cut, is_alone = {b.id}, True
    yield lambda: runner.leads(a.id, term), 2.5


def replaced_during_write(runner: ScriptRunner, random: Random) -> Script:
    """A new leader replaces an entry that waits for the slow disk of follower b.

    Only b has got this entry when leader a loses its power.  Sometimes b is writing it; otherwise
    two earlier entries are committed first, so that b must write the second one and the new entry
    together.
    """
    earlier = random.choice((0, 2))
    a, b = yield from _leader_and_another(runner, random)
    raft, faults = a.node.raft, runner.world.faults
    term, last, cut = raft.term, raft.last_index + earlier, set[int]()

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if between(sender, receiver, cut):
            return True
        is_new = type(message) is Append and message.term == term and message.entries
        return bool(receiver is not b and is_new and message.entries[-1].index > last)

    runner.lose(lost)
    faults.stall(b.id, 6.0)
    for index in range(last + 1 - earlier, last + 1):
        runner.write(a)
        yield lambda index=index: a.alive and raft.commit >= index, 1.0  # type: ignore[misc]
    faults.stall(a.id, 0.5)
    runner.write(a)
    yield lambda: b.alive and b.node.raft.last_index > last, 0.4
    cut = {b.id}
    runner.world.end(a, "a script takes its power", power=True)
    yield lambda: runner.successor(term), 5.0
    cut = set()
    yield lambda: b.alive and b.directory.log.last_index() > last, 6.0
    if b.alive:
        runner.restart(b, random)


def _shorten(life: Life) -> None:
    """Compact the log up to the applied index, as if no follower had got a snapshot recently."""
    context = life.node.context
    life.node.transfers._held.clear()
    context.settings = evolve(context.settings, trailing_entries=0)
    life.node.compaction.flush(lambda: None)


SCRIPTS: dict[str, Play] = {
    "late read index": late_read_index,
    "late heartbeat answers": late_heartbeat_answers,
    "late batch": late_batch,
    "tail above a snapshot": tail_above_snapshot,
    "late snapshot": late_snapshot,
    "late acknowledgements": late_acknowledgements,
    "replaced during a write": replaced_during_write,
    "longer log of an older term": longer_log,
}
