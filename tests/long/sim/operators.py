"""Operators: they add, remove and replace members and hand leadership over, whatever goes wrong."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import maybeDeferred

from tests.long.sim.process import address
from uring.errors import Unavailable
from uring.request_handlers.cluster.members import RemoveNode

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

Fault = Callable[[Random], str | None]
PAUSE_AFTER_CHANGE = 3.0
"""Seconds after a change of the members in which it may still take effect."""


class Operators:
    """Several people, who do not know of each other."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.random = world.random("operators")
        self.counts = world.faults.counts
        self.faults: dict[str, Fault] = {
            "transfer": self._transfer,
            "add": self._add,
            "remove": self._remove,
            "replace": self._replace,
            "lose disk": self._lose_disk,
        }
        self.lost: set[int] = set()
        """Members that lost their disk, and were not added anew since."""
        self._replacing: set[int] = set()
        self._last_change = 0.0

    def ask(
        self,
        life: Life,
        what: str,
        ask: Callable[[Any], Any],
        then: Callable[[], None] = lambda: None,
        attempts: int = 6,
    ) -> None:
        """Ask a node for something, and another one if it can do nothing now.

        ``then`` follows a success.
        """

        def act() -> None:
            def answered(result: Any) -> None:
                failed = result is not None
                if self.world.options.trace:
                    text = result.getErrorMessage() if failed else "done"
                    self.world.note(life, f"operator: {what}: {text}")
                if not failed:
                    self.counts[f"{what.split()[0]} done"] += 1
                    then()
                elif attempts and self.world.faults.active and result.check(Unavailable):
                    self.world.schedule(
                        0.3, "", lambda: self._elsewhere(what, ask, then, attempts - 1)
                    )

            ask(life.node).addBoth(answered)

        life.later(0.0, f"operator: {what}", act)

    def _elsewhere(
        self, what: str, ask: Callable[[Any], Any], then: Callable[[], None], attempts: int
    ) -> None:
        lives = self.world.lives()
        if lives:
            self.ask(self.random.choice(lives), what, ask, then, attempts)

    def _transfer(self, random: Random) -> str | None:
        life = self.world.faults.life(random)
        if life is None:
            return None
        to = random.choice(sorted(self.world.replicas.members()))
        self.ask(life, f"transfer to {to}", lambda node: node.engine.transfer_leadership(to))
        return f"to {to}, asked of {life.id}"

    # -- members -----------------------------------------------------------------------------------

    def _others(self, is_member: bool) -> list[int]:
        """Return the nodes that are members, or are not, and that nobody is seeing to."""
        members = self.world.replicas.members()
        return [
            i
            for i in sorted(self.world.hosts)
            if (i in members) is is_member and i not in self._replacing and not self.lost
        ]

    def _add(self, random: Random) -> str | None:
        outside = self._others(False)
        return self.add(random, random.choice(outside)) if outside else None

    def add(self, random: Random, new: int) -> str | None:
        """Add a node: one that runs and is known, or one by its address that is started later."""
        life = self.world.faults.life(random)
        if life is None or life.id == new:
            return None
        where = address(new) if random.random() < 0.6 else None
        started = random.choice((0.0, 0.0, 0.3, 1.5)) if where else 0.0
        self.world.schedule(started, "", partial(self.world.turn_on, new))
        known = 0.0 if where else 0.3
        self._change(
            random, known, life, f"add {new}", lambda node: node.engine.add_member(new, where)
        )
        return f"{new}, asked of {life.id}, started in {started} s"

    def _change(
        self,
        random: Random,
        seconds: float,
        life: Life,
        what: str,
        ask: Callable[[Any], Any],
        then: Callable[[], None] = lambda: None,
    ) -> None:
        """Ask for a change of the members; half of the time something goes wrong at once."""
        self._last_change = self.world.now
        life.later(seconds, "", lambda: self.ask(life, what, ask, then))
        if random.random() < 0.5:
            node = int(what.split()[1])
            self.world.schedule(
                seconds + random.uniform(0.0, 0.4), "", lambda: self._disturb(random, node, life)
            )

    def _disturb(self, random: Random, node: int, asked: Life) -> None:
        """Harm the leader, the node that is added or removed, or the one that was asked."""
        world, faults = self.world, self.world.faults
        lives = [world.leader(), world.leader(), world.hosts[node].life, asked]
        life = random.choice(lives)
        if not faults.active or life is None or not life.alive:
            return
        kind = random.choice(("kill", "power", "pause", "cut off", "crash"))
        self.counts[f"{kind} during a change"] += 1
        world.note(life, f"fault: {kind} during a change of the members")
        if kind == "pause":
            life.pause(random.uniform(0.1, 1.5))
        elif kind == "cut off":
            faults.cut_off(random, life.id)
        elif kind == "crash":
            life.host.files.crash_in = random.randrange(1, 20)
        else:
            world.end(life, f"{kind} during a change of the members", power=kind == "power")

    def _remove(self, random: Random) -> str | None:
        return self._leave(random, "remove", self._removed)

    def _removed(self, random: Random, old: int) -> None:
        """Turn a removed node off, or forget to."""
        if random.random() < 0.5:
            self.world.turn_off(old)

    def _replace(self, random: Random) -> str | None:
        """Remove a member, empty its disk, and add it again."""
        return self._leave(random, "replace", self._removed_for_good)

    def _leave(self, random: Random, what: str, then: Callable[[Random, int], None]) -> str | None:
        """Remove a member, the leader more often than others; ``then`` follows."""
        life, inside = self.world.faults.life(random), self._others(True)
        if life is None or len(inside) < 3:
            return None
        old = random.choice(inside)
        leader = self.world.leader()
        if leader is not None and leader.id in inside and random.random() < 0.3:
            old = leader.id
        force = random.random() < 0.3
        self._change(
            random,
            0.0,
            life,
            f"{what} {old}",
            lambda node: maybeDeferred(RemoveNode(old, force).apply, node.engine),
            lambda: then(random, old),
        )
        return f"{old}, asked of {life.id}"

    def _removed_for_good(self, random: Random, old: int) -> None:
        self._replacing.add(old)
        self.world.schedule(0.0, "", lambda: self.wipe(old))
        self.world.schedule(random.choice((0.0, 0.1, 1.0)), "", lambda: self._again(random, old, 5))

    def _again(self, random: Random, node: int, attempts: int) -> None:
        """Add a node under the id that it had, until it is a member."""
        is_member = node in self.world.replicas.members()
        if is_member or not attempts or not self.world.faults.active:
            self._replacing.discard(node)
            return
        self.add(random, node)
        self.world.schedule(1.0, "", lambda: self._again(random, node, attempts - 1))

    def wipe(self, node: int) -> None:
        """Empty the disk of a host that is no member."""
        if node not in self.world.replicas.members():
            self._empty(node)

    def _empty(self, node: int) -> None:
        host = self.world.hosts[node]
        if host.life is not None:
            self.world.end(host.life, "its disk is replaced", power=False)
        host.files = host.files.empty()
        host.instance = b""
        self.counts["disks wiped"] += 1

    def _lose_disk(self, random: Random) -> str | None:
        """Empty the disk of a member, then do as the manual says: remove it, and add it again.

        The others must be enough without it, also if the last change is not settled yet.
        """
        leader = self.world.scripts.settled()
        quiet = self.world.now - self._last_change > PAUSE_AFTER_CHANGE
        if leader is None or self.lost or not quiet:
            return None
        old: int = random.choice(leader.node.raft.conf_state.voters)
        self.lost.add(old)
        self._empty(old)
        self._see_to(old)
        return f"{old}"

    def _see_to(self, node: int) -> None:
        """Come back until a node that lost its disk is a voter again."""
        leader = self.world.leader()
        if leader is not None and node in leader.node.raft.conf_state.voters:
            member = leader.node.context.members.get(node)
            if member is not None and member.instance == self.world.hosts[node].instance:
                self.lost.discard(node)
                return
        if self.world.faults.active:
            self.mend()
            self.world.schedule(0.5, "", lambda: self._see_to(node))

    # -- the end -----------------------------------------------------------------------------------

    def mend(self) -> None:
        """Turn every member on; one that has another disk is removed and added again."""
        for node in self.world.replicas.members():
            self.world.turn_on(node)
        leader = self.world.leader()
        if leader is not None:
            self.world.inside(leader, lambda: self._mend_through(leader.node))

    def _mend_through(self, node: Any) -> None:
        known = node.context.members
        for node_id, member in known.items():
            if member.instance not in (b"", self.world.hosts[node_id].instance):
                self.lost.add(node_id)
                node.engine.remove_member(node_id, True).addErrback(lambda failure: None)
        for node_id in self.lost - known.keys():
            node.engine.add_member(node_id, address(node_id)).addErrback(lambda failure: None)
