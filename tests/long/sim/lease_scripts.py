"""Scripts in which a lease is renewed while its end is near, and the leader changes."""

from __future__ import annotations

from random import Random

from tests.long.sim.stage import Play, Script, Stage, between
from tests.support.callbacks import single
from uring.keyspace.commands import Grant, Lease
from uring.raft.messages import Append

SECONDS = 1.0
"""The length of the leases."""


def grant(stage: Stage):
    """Return the leader, and a lease that it has just granted."""
    leader = yield from stage.wait_for_leader()
    submit, answers = leader.node.engine.submit, []
    leader.later(0.0, "", lambda: submit([Grant(int(1000 * SECONDS))], single(answers.append)))
    yield lambda: answers and type(answers[0]) is Lease, 1.0
    return leader, answers[0].id


def successor(stage: Stage, term: int):
    """Return the leader of a term after ``term``, when it has committed an entry."""
    yield lambda: (leader := stage.settled()) is not None and leader.node.raft.term > term, 4.0
    return stage.settled()


def deposed_renewer(stage: Stage, random: Random) -> Script:
    """A leader stands still until it has a successor, and is then asked for a renewal."""
    a, lease = yield from grant(stage)
    term = a.node.raft.term
    stage.lose(lambda sender, receiver, message: between(sender, receiver, {a.id}))
    a.pause(random.uniform(2.0, 2.6))
    yield from successor(stage, term)
    yield lambda: a.alive and stage.world.now >= a.paused_until, 3.0
    stage.world.deadlines.renew(a, lease)
    yield from stage.sleep(0.3)


def forwarded_end(stage: Stage, random: Random) -> Script:
    """A leader proposes an end that nobody gets, and returns when its successor has renewed."""
    a, lease = yield from grant(stage)
    term, cut = a.node.raft.term, {a.id}
    yield from stage.sleep(random.uniform(0.5, 0.9) * SECONDS)
    stage.lose(lambda sender, receiver, message: between(sender, receiver, cut))
    b = yield from successor(stage, term)
    yield from stage.sleep(0.2)
    cut.clear()
    for _ in range(4):
        if b.alive:
            stage.world.deadlines.renew(b, lease)
        yield from stage.sleep(0.1)


def slow_end(stage: Stage, random: Random) -> Script:
    """A lease is renewed while its end is in the leader's log, and not committed."""
    a, lease = yield from grant(stage)
    yield from stage.sleep(0.9 * SECONDS)
    stage.lose(lambda sender, receiver, message: sender is a and type(message) is Append)
    yield lambda: lease in stage.world.deadlines.rates, 1.0
    for life in filter(None, map(stage.life, stage.world.nodes())):
        stage.world.deadlines.renew(life, lease)
    yield from stage.sleep(0.2)


SCRIPTS: dict[str, Play] = {
    "deposed renewer": deposed_renewer,
    "forwarded end": forwarded_end,
    "slow end": slow_end,
}
