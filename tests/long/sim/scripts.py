"""Scripts of elections and changes of the members: scenarios of the papers, step by step."""

from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from tests.long.sim.disk_scripts import lost_disk, lost_disk_of_the_founder
from tests.long.sim.late_message_scripts import SCRIPTS as LATE
from tests.long.sim.lease_scripts import SCRIPTS as LEASES
from tests.long.sim.script_runner import (
    Play,
    Script,
    ScriptRunner,
    add,
    between,
    has,
    is_durable,
    own_is_durable,
    remove,
)
from uring.raft_node.raft.messages import Append, AppendResponse, Heartbeat, Vote
from uring.raft_node.raft.types import EntryKind

if TYPE_CHECKING:
    from tests.long.sim.process import Life


def figure_8(runner: ScriptRunner, random: Random) -> Script:
    """The Raft paper, figure 8: an entry of an old term is on a majority, and is overwritten.

    Leader a has an entry that nobody else has when it is cut off.  Leader b of the next term gets
    no further.  Then a is elected again, and sends everybody the old entry but nothing of its own
    term; it must not count that as committed, for b, whose last term is later, wins the next vote.
    """
    a = yield from runner.wait_for_leader()
    raft, first_term = a.node.raft, a.node.raft.term
    index = raft.last_index + 1
    b = random.choice([voter for voter in raft.conf_state.voters if voter != a.id])
    only: int = 0
    """The nodes that may campaign."""
    cut: set[int] = set()

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        kind = type(message)
        if between(sender, receiver, cut):
            return True
        if kind is Vote:
            return bool(sender.id != only)
        if kind is not Append or not message.entries or message.term < first_term:
            return False
        if message.term == first_term:
            return bool(message.entries[-1].index >= index)
        # Those that follow what the receiver has not are refused, which shows what it lacks.
        fits = receiver.node.raft._state.log.matches(message.prev_index, message.prev_term)
        return any(entry.term > first_term for entry in message.entries) and bool(fits)

    runner.lose(lost)
    runner.write(a)
    yield lambda: a.alive and is_durable(a, index, first_term), 1.0
    cut, only = {a.id}, b
    yield lambda: runner.leads(b, first_term) and own_is_durable(runner, b), 4.0
    cut, only = {b}, a.id
    yield lambda: runner.leads(a.id, first_term + 1), 6.0
    quorum = len(raft.conf_state.voters) // 2 + 1

    def spread() -> bool:
        return sum(is_durable(life, index, first_term) for life in runner.world.lives()) >= quorum

    yield spread, 2.0
    yield from runner.sleep(0.3)
    cut, only = {a.id}, b
    yield lambda: runner.leads(b, first_term + 2), 6.0


def can_shrink(runner: ScriptRunner) -> bool:
    """Return whether members can be removed by force: those that stay must have their disks."""
    return runner.settled() is not None and not runner.world.operators.lost


def two_removals(runner: ScriptRunner, random: Random, *, by_two: bool = False) -> Script:
    """Two members are removed at once, and a third does not hear that it is committed.

    Each configuration overlaps with the next one, but not with the one after that (thesis 4.1).
    If the second removal were proposed before the first is applied, the old majority, of the third
    and the two that are gone, could elect a leader without what the new majority has committed.
    With ``by_two`` the second one is asked of a new leader, which has the first in its log and does
    not know of its commit: what was wrong with single-server changes until 2015.
    """
    yield lambda: can_shrink(runner), 3.0
    a = runner.settled()
    assert a is not None
    term, voters = a.node.raft.term, [i for i in a.node.raft.conf_state.voters if i != a.id]
    random.shuffle(voters)
    gone, (unaware, b, *_) = voters[:2], voters[2:] if len(voters) >= 4 else (0, 0)
    if not b:
        yield lambda: False, 0.0  # too few of them
    apart: set[int] = set()
    only, first = 0, 0
    """The nodes that may campaign, and the place of the first removal."""

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        nonlocal first
        kind = type(message)
        if kind is Append and not first:
            first = min([e.index for e in message.entries if e.kind is not EntryKind.NORMAL] or [0])
        if between(sender, receiver, apart) or (kind is Vote and sender.id != only):
            return True
        if kind is Append and receiver.id in gone:
            return True
        tells = kind in (Append, Heartbeat) and first
        # With two leaders nobody hears of the first one's commit.
        hears = receiver.id == unaware or (by_two and only == 0)
        return bool(hears and tells and message.commit >= first)

    runner.lose(lost)
    remove(a, gone[0])
    leader = a
    if by_two:
        yield lambda: first and all(has(runner, node, first) for node in (a.id, b, unaware)), 1.0
        apart, only = {a.id}, b
        yield lambda: runner.leads(b, term), 4.0
        apart, leader = set(), runner.life(b)  # type: ignore[assignment]
    remove(leader, gone[1])
    size = len(voters) + 1 - len(gone)
    yield lambda: leader.alive and len(leader.node.raft.conf_state.voters) <= size, 3.0
    apart, only = {unaware, *gone}, unaware
    runner.write(leader)
    last = leader.node.raft.last_index
    yield lambda: leader.alive and leader.node.raft.commit > last, 2.0
    yield lambda: runner.leads(unaware, leader.node.raft.term), 6.0


def last_removal(runner: ScriptRunner, random: Random) -> Script:
    """All members but the leader are removed; the last one's disk goes, and the power fails.

    That a member was removed must survive the restart, or its vote is waited for that cannot come.
    """
    yield lambda: can_shrink(runner), 3.0
    a = runner.settled()
    assert a is not None
    others = [voter for voter in a.node.raft.conf_state.voters if voter != a.id]
    random.shuffle(others)
    removed: list[int] = []
    runner.lose(lambda sender, receiver, message: False)
    runner.world.faults.slow_down(a.id, 0.1, 3.0)
    for node in others:

        def done(result: object, node: int = node) -> None:
            if result is None:
                removed.append(node)
                if len(removed) == len(others):
                    runner.world.schedule(0.0, "", partial(_wipe_and_cut, runner, node, a))

        a.node.engine.remove_member(node, True).addBoth(done)
        yield lambda node=node: node in removed, 2.0  # type: ignore[misc]
    yield lambda: (life := runner.life(a.id)) is not None and life.node.raft.is_leader, 4.0
    for node in others:
        if (life := runner.life(a.id)) is not None and runner.life(node) is not None:
            add(life, node)
            yield lambda node=node: node in runner.world.replicas.members(), 3.0  # type: ignore[misc]


def _wipe_and_cut(runner: ScriptRunner, node: int, life: Life) -> None:
    runner.world.operators.wipe(node)
    runner.world.end(life, "a script takes its power", power=True)


def returning_leader(runner: ScriptRunner, random: Random) -> Script:
    """A leader that was cut off returns with entries that nobody else has, and restarts.

    The first entry that replaces them is on its disk, the rest is still on its way; what its disk
    held behind it must be gone then.  Half of the time, both are also stored in its database.
    """
    flushes = random.random() < 0.5
    flushed: list[Life] = []
    a = yield from runner.wait_for_leader()
    raft, first_term = a.node.raft, a.node.raft.term
    index = raft.last_index + 1
    cut = {a.id}

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if between(sender, receiver, cut):
            return True
        # When it is back, it is sent one entry, and no more before it has restarted.
        new = type(message) is Append and receiver.id == a.id and message.entries
        return bool(new and message.term > first_term and message.entries[-1].index > index)

    runner.lose(lost)
    runner.write(a, 5)
    yield lambda: a.alive and is_durable(a, index + 3, first_term), 1.0
    if flushes:
        a.later(0.0, "a script flushes", a.node.compaction.flush)
    yield (
        lambda: (b := runner.successor(first_term)) is not None and b.node.raft.commit >= index,
        4.0,
    )
    cut = set()
    yield (
        lambda: (
            a.alive
            and a.directory.log.last_index() >= index
            and not is_durable(a, index, first_term)
        ),
        4.0,
    )
    if flushes and a.alive:
        # As in the node's own callers, a disk that has failed meanwhile stops the node.
        guard = a.node.context.runner.guard
        a.later(0.0, "", lambda: guard(a.node.compaction.flush, lambda: flushed.append(a)))
        yield lambda: flushed or not a.alive, 1.0
    if a.alive:
        runner.restart(a, random)
    yield lambda: (life := runner.life(a.id)) is not None and life is not a, 4.0


def deposed_reader(runner: ScriptRunner, random: Random) -> Script:
    """A leader commits, answers, and is cut off before anybody hears that it was committed.

    Its successor has the entry and must not answer reads before it knows that it is committed.
    """
    a = yield from runner.wait_for_leader()
    first_term, commit = a.node.raft.term, a.node.raft.commit
    cut: set[int] = set()
    is_held = True

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        if between(sender, receiver, cut):
            return True
        if type(message) in (Append, Heartbeat) and message.term == first_term:
            return bool(message.commit > commit)
        # The first entry of the successor's term is acknowledged by nobody for a while.
        later = type(message) is AppendResponse and message.term > first_term
        return is_held and later and not message.reject

    runner.lose(lost)
    until = runner.world.now + random.uniform(0.1, 0.4)
    yield lambda: runner.world.now >= until and a.alive and a.node.raft.commit > commit, 1.0
    cut = {a.id}
    yield lambda: runner.successor(first_term), 4.0
    yield from runner.sleep(0.7)
    is_held = False
    yield lambda: runner.settled() is not None, 2.0


SCRIPTS: dict[str, Play] = {
    "figure 8": figure_8,
    "two removals": two_removals,
    "removals by two leaders": partial(two_removals, by_two=True),
    "last removal": last_removal,
    "returning leader": returning_leader,
    "deposed reader": deposed_reader,
    "lost disk": lost_disk,
    "lost disk of an unknown member": partial(lost_disk, unaware=True),
    "lost disk of the founder": lost_disk_of_the_founder,
    **LATE,
    **LEASES,
}
