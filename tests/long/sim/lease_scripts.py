"""Scripts in which a lease is renewed while its end is near, and the leader changes."""

from random import Random

from tests.long.sim.script_runner import Play, Script, ScriptRunner, between
from tests.support.commands import single
from uring.core.keyspace.commands import Grant, Lease
from uring.raft_node.raft.messages import Append

SECONDS = 1.0
"""The length of the leases."""


def grant(runner: ScriptRunner):
    """Return the leader, and a lease that it has just granted."""
    leader = yield from runner.wait_for_leader()
    submit, answers = leader.node.engine.submit, []
    leader.later(0.0, "", lambda: submit([Grant(int(1000 * SECONDS))], single(answers.append)))
    yield lambda: answers and type(answers[0]) is Lease, 1.0
    return leader, answers[0].id


def successor(runner: ScriptRunner, term: int):
    """Return the leader of a term after ``term``, when it has committed an entry."""
    yield lambda: (leader := runner.settled()) is not None and leader.node.raft.term > term, 4.0
    return runner.settled()


def deposed_renewer(runner: ScriptRunner, random: Random) -> Script:
    """A leader stands still until it has a successor, and is then asked for a renewal."""
    a, lease = yield from grant(runner)
    term = a.node.raft.term
    runner.lose(lambda sender, receiver, message: between(sender, receiver, {a.id}))
    a.pause(random.uniform(2.0, 2.6))
    yield from successor(runner, term)
    yield lambda: a.alive and runner.world.now >= a.paused_until, 3.0
    runner.world.deadlines.renew(a, lease)
    yield from runner.sleep(0.3)


def forwarded_end(runner: ScriptRunner, random: Random) -> Script:
    """A leader proposes an end that nobody gets, and returns when its successor has renewed."""
    a, lease = yield from grant(runner)
    term, cut = a.node.raft.term, {a.id}
    yield from runner.sleep(random.uniform(0.5, 0.9) * SECONDS)
    runner.lose(lambda sender, receiver, message: between(sender, receiver, cut))
    b = yield from successor(runner, term)
    yield from runner.sleep(0.2)
    cut.clear()
    for _ in range(4):
        if b.alive:
            runner.world.deadlines.renew(b, lease)
        yield from runner.sleep(0.1)


def slow_end(runner: ScriptRunner, random: Random) -> Script:
    """A lease is renewed while its end is in the leader's log, and not committed."""
    a, lease = yield from grant(runner)
    yield from runner.sleep(0.9 * SECONDS)
    runner.lose(lambda sender, receiver, message: sender is a and type(message) is Append)
    yield lambda: lease in runner.world.deadlines.rates, 1.0
    for life in filter(None, map(runner.life, runner.world.nodes())):
        runner.world.deadlines.renew(life, lease)
    yield from runner.sleep(0.2)


SCRIPTS: dict[str, Play] = {
    "deposed renewer": deposed_renewer,
    "forwarded end": forwarded_end,
    "slow end": slow_end,
}
