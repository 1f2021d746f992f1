"""Scripts in which a member loses its disk: see :mod:`tests.long.sim.scripts`."""

from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from attrs import define

from tests.long.sim.script_runner import Script, ScriptRunner, add
from uring.raft_node.raft.messages import Append, Vote
from uring.raft_node.raft.types import Role

if TYPE_CHECKING:
    from tests.long.sim.process import Host, Life


@define
class Losses:
    """Which messages are lost while the script is played."""

    leader: int
    candidate: int
    """The only node that may campaign."""
    new: int
    withheld: bool
    """Whether the candidate gets no entries."""
    last: int = 0
    """The last entry that anybody but the new member gets; 0 for all."""
    is_cut: bool = False
    """Whether the leader is cut off."""
    is_over: bool = False

    def __call__(self, sender: Life, receiver: Life, message: Any) -> bool:
        if self.is_over:
            return False
        if self.is_cut and self.leader in (sender.id, receiver.id):
            return True
        if type(message) is Vote:
            return sender.id != self.candidate
        if type(message) is not Append or not message.entries or receiver.id == self.new:
            return False
        if self.withheld and receiver.id == self.candidate:
            return True
        return bool(self.last and message.entries[-1].index > self.last)


def lost_disk(runner: ScriptRunner, random: Random, *, unaware: bool = False) -> Script:
    """A new member gets its vote, loses its disk, and is asked to vote with an empty one.

    It is added by its address while it is down, so that its disk is not known at first.  As soon as
    it has a vote, the others get no further entries.  With ``unaware`` the candidate hears of the
    new member only when it is already connected with the empty disk.
    """
    leader = yield from runner.wait_for_leader()
    world, raft = runner.world, leader.node.raft
    spares = sorted(world.hosts.keys() - world.replicas.members())
    if not spares:
        yield lambda: False, 0.0
    candidate = random.choice([each for each in raft.conf_state.voters if each != leader.id])
    new, term = world.hosts[spares[0]], raft.term
    losses = Losses(leader.id, candidate, new.id, withheld=unaware)
    runner.lose(losses)
    if new.life is not None:
        world.end(new.life, "a script restarts it", power=False)
        yield lambda: new.id not in leader.mesh.links, 1.0
    add(leader, new.id)
    yield lambda: leader.alive and new.id in raft.conf_state.voters, 5.0
    losses.last = raft.last_index
    if not unaware:
        yield lambda: _knows_vote(runner, candidate, new.id), 2.0
    # Where somebody campaigns already, a vote of the old disk would count.
    yield lambda: all(life.node.raft.role in _AT_REST for life in world.lives()), 2.0
    _lose_disk(runner, new)
    yield partial(_is_connected, runner, candidate, new, world.now + 3.0), 4.0
    losses.withheld = False
    yield lambda: _knows_vote(runner, candidate, new.id), 2.0
    losses.is_cut, until = True, world.now + 4.0
    yield lambda: runner.leads(candidate, term) or world.now >= until, 5.0
    losses.is_over = True
    # Before another script begins, the member is removed and added again.
    while new.id not in world.replicas.members() or not _is_connected(runner, leader.id, new):
        world.operators.mend()
        yield from runner.sleep(0.3)


def lost_disk_of_the_founder(runner: ScriptRunner, random: Random) -> Script:
    """The first member loses its disk, and is added again, but gets only the first entry.

    According to this entry, it is the only voter, so it could win an election alone.
    """
    world, founder = runner.world, min(runner.world.hosts)
    host, is_cut = world.hosts[founder], False
    yield lambda: (life := runner.settled()) is not None and life.id != founder, 3.0
    leader = runner.settled()
    assert leader is not None
    leader.node.engine.remove_member(founder, True).addErrback(lambda failure: None)
    yield lambda: founder not in world.replicas.members(), 3.0

    def lost(sender: Life, receiver: Life, message: Any) -> bool:
        is_second = type(message) is Append and message.prev_index == 1
        return founder in (sender.id, receiver.id) and (is_cut or is_second)

    runner.lose(lost)
    _lose_disk(runner, host)
    # While the leader is connected with the old process, it would record the old disk.
    yield lambda: founder not in leader.mesh.links, 1.0
    leader.node.engine.add_member(founder, f"node{founder}:1").addErrback(lambda failure: None)
    yield lambda: _knows_vote(runner, founder, founder), 4.0
    is_cut = True
    yield from runner.sleep(1.5)


_AT_REST = (Role.LEADER, Role.FOLLOWER)


def _lose_disk(runner: ScriptRunner, host: Host) -> None:
    if host.life is not None:
        runner.world.end(host.life, "a script takes its disk", power=False)
    host.files, host.instance = host.files.empty(), b""


def _knows_vote(runner: ScriptRunner, node: int, new: int) -> bool:
    """Return whether ``node`` has applied that ``new`` has a vote."""
    life = runner.life(node)
    return life is not None and new in life.node.raft.conf_state.voters


def _is_connected(runner: ScriptRunner, node: int, host: Host, until: float = 1e9) -> bool:
    """Return whether ``node`` is connected to the current process of ``host``, or time is up."""
    life = runner.life(node)
    if runner.world.now >= until:
        return True
    return life is not None and life.mesh.links.get(host.id) is host.life is not None
