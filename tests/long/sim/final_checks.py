"""The end of a world: no more faults, and in bounded time everything must be well."""

from functools import partial
from typing import TYPE_CHECKING, Any

from tests.long.sim.linearizable import offending_keys
from tests.long.sim.process import ELECTION_TICKS, TICK, address
from tests.long.sim.properties import Violation
from tests.support.commands import get, put, single
from uring.core.keyspace import leases
from uring.core.keyspace.commands import Range
from uring.errors import OutcomeUnknown, Overloaded, StillLearning, UringError
from uring.raft_node.raft.messages import TimeoutNow

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

CALM_SECONDS = 40.0
"""After the last fault, everything must be well within so long: 80 election timeouts."""
QUIET_SECONDS = 2.0
"""How long clients go on as before, without faults."""
ANSWER_SECONDS = 0.2
"""When nothing is wrong, reads and writes are answered within so long."""
OPERATOR_SECONDS = 5.0
"""When nothing is wrong, an operator is answered within so long."""


class FinalChecks:
    """Waits until a world is at rest, and says what keeps it from that."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.random = world.random("calm")
        self._chance = world.random("failed transfer")

    def run(self) -> None:
        """End the faults and see that all is well.  Raises Violation."""
        world = self.world
        world.scripts.end("the faults end")
        world.faults.end()
        world.upgrade.end()
        deadline = world.now + CALM_SECONDS
        world.run_until(world.now + QUIET_SECONDS)
        for client in world.users():
            client.finish()
        self._rest(deadline)
        self._serve()
        self._fail_transfer()
        world.effects.end()
        self._operate()
        self._rest(world.now + CALM_SECONDS)
        for life in self._replicas():
            world.replicas.compare(life)
        keys = offending_keys(world.history)
        if keys:
            raise Violation(f"linearizability: no order explains key {', '.join(keys)}")

    def _rest(self, deadline: float) -> None:
        """Let time pass until the world is at rest."""
        world = self.world
        while (why := self._unrest()) is not None:
            if world.now > deadline:
                raise Violation(f"liveness: {CALM_SECONDS:.0f} s after the last fault {why}")
            world.operators.mend()
            world.run_until(world.now + 0.25)

    def _serve(self) -> None:
        """Read and write through all members: nothing keeps them from answering at once."""
        late: dict[str, Any] = {}

        def ask(life: Life, what: str, command: Any) -> None:
            def answered(answer: Any) -> None:
                # Some leaders accept so few bytes that they refuse one of several writes.
                if isinstance(answer, UringError) and not isinstance(answer, Overloaded):
                    late[what] = answer
                else:
                    del late[what]

            late[what] = "no answer"
            call = life.node.engine.query if type(command) is Range else life.node.engine.submit
            call([command], single(answered))

        installed = {life: life.directory.state.installed for life in self._replicas()}
        for number, life in enumerate(installed):
            for command in (put("calm", f"{number}"), get("calm")):
                what = f"{type(command).__name__} through {life.id}"
                life.later(self.random.random() * 0.1, "", partial(ask, life, what, command))
        self.world.run_until(self.world.now + 0.1 + ANSWER_SECONDS)
        leader = self.world.leader()
        nodes = [
            life.id for life, was in installed.items() if life.directory.state.installed != was
        ]
        nodes += leader.node.transfers._outgoing if leader is not None else ()
        if self.world.trailing == 0 and nodes:
            # The log keeps no applied entry, so a flush can leave any follower behind.
            behind = tuple(f" through {each}" for each in nodes)
            self._rest(self.world.now + CALM_SECONDS)
            late = {what: why for what, why in late.items() if not what.endswith(behind)}
        if late:
            raise Violation(f"in the calm: {late}")

    def _fail_transfer(self) -> None:
        """Lose the messages that complete a transfer: the leader must accept writes again soon."""
        leader, network = self.world.leader(), self.world.network
        others = {*leader.node.raft.conf_state.voters} - {leader.id} if leader else set()
        if leader is None or not others or self._chance.random() < 0.75:
            return
        network.loses = lambda sender, receiver, message: type(message) is TimeoutNow
        leader.node.engine.transfer_leadership(min(others)).addErrback(lambda failure: None)
        self.world.run_until(self.world.now + 2 * ELECTION_TICKS * TICK)
        self._serve()
        network.loses = lambda sender, receiver, message: False

    def _operate(self) -> None:
        """Let an operator ask for something, which must succeed now that nothing is wrong."""
        replicas, leader = self._replicas(), self.world.leader()
        assert leader is not None
        voters: tuple[int, ...] = leader.node.raft.conf_state.voters
        spares = sorted({*self.world.hosts} - self.world.replicas.members())
        kinds = ["add"] * bool(spares) + ["remove"] * (len(voters) > 2) + ["transfer"] * 2
        kind, node = self.random.choice(kinds), self.random.choice(replicas).node
        if kind == "add":
            who = self.random.choice(spares)
            self.world.turn_on(who)
            asked = node.engine.add_member(who, address(who))
        elif kind == "remove":
            # A node that is removed need not hear that it was.
            who = self.random.choice([voter for voter in voters if voter != node.context.id])
            asked = node.engine.remove_member(who)
        else:
            asked = node.engine.transfer_leadership(who := self.random.choice(voters))
        answers: list[Any] = []
        asked.addBoth(answers.append)
        deadline = self.world.now + OPERATOR_SECONDS
        while not answers and self.world.now < deadline:
            self.world.step()
        problem: Any = answers[0] if answers else "no answer"
        # A learner that is promoted just when the time is over is in doubt.
        is_added = kind == "add" and who in self.world.replicas.members()
        allowed = (StillLearning, OutcomeUnknown) if is_added else (StillLearning,)
        if problem is not None and not (answers and problem.check(*allowed)):
            raise Violation(f"in the calm: {kind} {who}, asked of {node.context.id}: {problem}")

    def _replicas(self) -> list[Life]:
        """Return the processes of the members, as the newest configuration has them."""
        found = []
        for node_id in sorted(self.world.replicas.members()):
            life = self.world.hosts[node_id].life
            if life is not None and life.node is not None and not self._is_stranger(life):
                found.append(life)
        return found

    def _is_stranger(self, life: Life) -> bool:
        """True for a member that came back with an emptied disk: it is kept out, rightly."""
        # A removed node knows only the state at its removal.
        for other in self.world.lives():
            if other.id in self.world.replicas.members():
                member = other.node.context.members.get(life.id)
                if member is not None and member.instance not in (b"", life.host.instance):
                    return True
        return False

    def _unrest(self) -> str | None:
        """Say why the world is not at rest yet, or None."""
        replicas = self._replicas()
        leaders = [life for life in replicas if life.node.raft.is_leader]
        if len(leaders) != 1:
            return f"there are {len(leaders)} leaders"
        return (
            self._waiting(replicas)
            or self._left_over(leaders[0])
            or self._unsettled(replicas, leaders[0])
        )

    def _waiting(self, replicas: list[Life]) -> str | None:
        """Say who waits for an answer."""
        world = self.world
        clients: list[Any] = [*world.clients, *world.programs()]
        for client in clients:
            if not client.finished:
                return f"{type(client).__name__.lower()} {client.id} is not answered"
        for life in replicas:
            batches, reads = life.node.command_batches, life.node.reads
            if batches.waiting or batches.waiting_bytes or reads.waiting:
                return f"commands or reads wait at {life.id}"
        for watcher in self.world.watchers:
            if why := watcher.unrest():
                return str(why)
        return None

    def _left_over(self, leader: Life) -> str | None:
        """Say what should have ended with its lease."""
        state = leader.directory.state
        held = [lease.id for lease in leases.list_all(state, 0, 10)]
        if held:
            return f"leases {held} have not ended"
        if any(any(state.iterate(prefix)) for prefix in (b"a", b"kheld ", b"klock/")):
            return "keys of leases that have ended are still there"
        return None

    def _unsettled(self, replicas: list[Life], leader: Life) -> str | None:
        """Say what the members have not come to agree on."""
        if why := self.world.upgrade.unrest(leader):
            return why
        applied = {life.id: life.directory.state.applied_index for life in replicas}
        if len({*applied.values()}) > 1:
            return f"the replicas stand at {applied}"
        conf = leader.node.raft.conf_state
        if conf.voters_outgoing:
            return "the configuration is joint"
        if {*applied} != {*conf.voters}:
            return f"{[*applied]} are there, and the voters are {[*conf.voters]}"
        return None
