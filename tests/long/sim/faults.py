"""The faults and their times.  Each kind has its own random number generator.

So a kind can be switched off, or come less often, while the others stay as they are; that is how a
failing seed is made smaller.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from tests.long.sim.properties import STOPPED
from tests.long.sim.stores import BROKEN, FULL

if TYPE_CHECKING:
    from tests.long.sim.process import Host, Life
    from tests.long.sim.world import World

RATES: dict[str, float] = {
    "loss": 0.25,
    "delay": 0.25,
    "duplicate": 0.2,
    "reorder": 0.25,
    "partition": 0.3,
    "one-way": 0.15,
    "partial": 0.2,
    "reset": 0.2,
    "kill": 0.2,
    "power": 0.2,
    "crash at": 0.35,
    "blackout": 0.06,
    "stall": 0.15,
    "slow disk": 0.2,
    "broken disk": 0.08,
    "full disk": 0.08,
    "pause": 0.25,
    "stop": 0.1,
    "depose": 0.3,
    "rest": 0.3,
    "transfer": 0.25,
    "add": 0.5,
    "remove": 0.25,
    "replace": 0.4,
    "lose disk": 0.3,
}
"""How often each kind comes, in a second."""
OF_DISKS = ("stall", "slow disk", "broken disk", "full disk")
OF_ONE_NODE = ("kill", "power", "crash at", "pause", "stop", "rest", *OF_DISKS)
OF_MEMBERS = ("add", "remove", "replace", "lose disk")
"""Changes of the members: some worlds have none, or only lose disks."""


class Faults:
    """The faults of one world."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.counts: Counter[str] = Counter()
        self.active = False
        self._coin = world.random("coin")
        self._randoms = {kind: world.random(f"fault {kind}") for kind in RATES}
        self._slow: dict[int, float] = {}
        self._stalled: dict[int, float] = {}
        self._restarts = world.random("restarts")
        mood = world.random("mood")
        # No world has everything at once: with all of it nothing would ever get done.
        self._kinds = [kind for kind in RATES if mood.random() < 0.6]
        if mood.random() < 0.3:
            self._kinds = [kind for kind in self._kinds if kind not in OF_MEMBERS]
            if mood.random() < 0.6:
                self._kinds.append("lose disk")
        if "members" in world.subjects:  # each change of a member must be that of the caller
            self._kinds = [kind for kind in self._kinds if kind not in OF_MEMBERS]
        self._calm = 10 ** mood.uniform(-0.5, 0.4) * world.options.amount
        if world.scripts.is_open:
            # Little else goes wrong, or no script would ever come to its end.
            self._calm *= 0.1
        if (world.subjects or world.contenders) and world.random("calls' mood").random() < 0.6:
            # A late copy can only be seen if other calls succeed meanwhile.
            self._calm *= 0.2
        # In some worlds leaders are deposed again and again, while members come and go.
        self._stormy = mood.random() < 0.25

    # -- when ------------------------------------------------------------------------------------

    def begin(self) -> None:
        """Let each kind come at its own times."""
        self.active = True
        for kind in self._kinds:
            if kind not in self.world.options.without:
                self._plan(kind)

    def _plan(self, kind: str) -> None:
        rate = RATES[kind] * self._calm
        if self._stormy and kind in ("depose", *OF_MEMBERS):
            rate *= 3
        if rate > 0:
            wait = self._randoms[kind].expovariate(rate)
            self.world.schedule(wait, "", lambda: self._strike(kind))

    def _strike(self, kind: str) -> None:
        if not self.active:
            return
        self._plan(kind)
        random = Random(self._randoms[kind].random())
        work = self.world.operators.faults.get(kind)
        if work is None:
            work = getattr(self, "_" + kind.replace("-", " ").replace(" ", "_"))
        if kind in OF_ONE_NODE:
            life = self.life(random)
            told = None if life is None else work(random, life)
        else:
            told = work(random)
        if told is not None:
            self.counts[kind] += 1
            self.world.note(None, f"fault: {kind}: {told}")

    def end(self) -> None:
        """No more faults: the network heals, and every machine that is to run is started."""
        self.active = False
        self._slow.clear()
        self._stalled.clear()
        network = self.world.network
        network.blocked.clear()
        network.weather = type(network.weather)()
        self.world.note(None, "the faults end")
        for host in self.world.hosts.values():
            host.files.begin()
            if host.life is None:
                self.world.begin(host)
            # A pause under way ends by itself: what was put off until then, its timers among it,
            # has its place already.

    def coin(self) -> bool:
        """Return True half of the time."""
        return self._coin.random() < 0.5

    def ended(self, host: Host) -> None:
        """A process is gone; somebody will start it again."""
        wait = self._restarts.choice((0.05, 0.3, 1.5)) * (0.5 + self._restarts.random())
        self.world.schedule(wait, "", lambda: self.world.begin(host))

    def disk_delay(self, life: Life, random: Random) -> float:
        """Return how much longer a write takes now, in seconds."""
        slow = self._slow.get(life.id, 0.0)
        stalled = max(0.0, self._stalled.get(life.id, 0.0) - self.world.now)
        return stalled + (random.expovariate(1 / slow) if slow else 0.0)

    def _later(self, random: Random, most: float, undo: Callable[[], Any]) -> float:
        seconds = random.uniform(0.1, most)
        self.world.schedule(seconds, "", undo)
        return seconds

    def life(self, random: Random) -> Life | None:
        """Return any process, a leader's more often than others."""
        lives = self.world.lives()
        leaders = [life for life in lives if life.node.raft.is_leader]
        if leaders and random.random() < 0.35:
            return random.choice(leaders)
        return random.choice(lives) if lives else None

    # -- the network -----------------------------------------------------------------------------

    def _weather(self, random: Random, name: str, value: float) -> str:
        weather = self.world.network.weather
        setattr(weather, name, value)
        seconds = self._later(random, 2.5, lambda: setattr(weather, name, 0.0))
        return f"{value:.3f} for {seconds:.2f} s"

    def _loss(self, random: Random) -> str:
        return self._weather(random, "loss", random.choice((0.02, 0.1, 0.4)))

    def _delay(self, random: Random) -> str:
        return self._weather(random, "delay", random.choice((0.01, 0.05, 0.3)))

    def _duplicate(self, random: Random) -> str:
        return self._weather(random, "duplicate", random.choice((0.05, 0.3)))

    def _reorder(self, random: Random) -> str:
        weather = self.world.network.weather
        if not weather.delay:
            self._weather(random, "delay", random.choice((0.01, 0.05)))
        return self._weather(random, "reorder", random.choice((0.1, 0.5)))

    def _block(self, random: Random, pairs: set[tuple[int, int]], most: float) -> str:
        network = self.world.network
        network.blocked |= pairs
        seconds = self._later(random, most, lambda: network.blocked.difference_update(pairs))
        for a, b in sorted(pairs):
            one, other = self.world.hosts[a].life, self.world.hosts[b].life
            if one and other and one.node and other.node and random.random() < 0.4:
                wait = random.uniform(0.0, most)
                self.world.schedule(wait, "", partial(self._break_link, one, other))
        return f"{sorted(pairs)} for {seconds:.2f} s"

    def _break_link(self, one: Life, other: Life) -> None:
        if self.active:
            self.world.network.reset(one, other)

    def _partition(self, random: Random) -> str | None:
        ids = self.world.nodes()
        if len(ids) < 2:
            return None
        random.shuffle(ids)
        cut = random.randrange(1, len(ids))
        here, there = ids[:cut], ids[cut:]
        pairs = {(a, b) for a in here for b in there} | {(b, a) for a in here for b in there}
        return self._block(random, pairs, 3.0)

    def _one_way(self, random: Random) -> str:
        ids = self.world.nodes()
        one = random.choice(ids)
        pairs = {(one, other) for other in ids if other != one and random.random() < 0.7}
        if random.random() < 0.5:
            pairs = {(b, a) for a, b in pairs}
        return self._block(random, pairs, 2.5)

    def _partial(self, random: Random) -> str | None:
        ids = self.world.nodes()
        if len(ids) < 2:
            return None
        a, b = random.sample(ids, 2)
        return self._block(random, {(a, b), (b, a)}, 4.0)

    def _depose(self, random: Random) -> str | None:
        """Cut off the leader, from all or from all but one: what it appended last is in few logs.

        Its successor may be cut off the same way before it has replicated more (Raft paper, figure
        8).
        """
        leader = self.world.leader()
        return None if leader is None else self.cut_off(random, leader.id)

    def cut_off(self, random: Random, node: int) -> str:
        """Block what goes from and to a node, but perhaps not one other."""
        others = [other for other in self.world.nodes() if other != node]
        if random.random() < 0.5 and others:
            others.remove(random.choice(others))
        pairs = {(node, other) for other in others} | {(other, node) for other in others}
        return self._block(random, pairs, 2.0)

    def _reset(self, random: Random) -> str | None:
        lives = self.world.lives()
        if len(lives) < 2:
            return None
        one, other = random.sample(lives, 2)
        self.world.network.reset(one, other)
        return f"{one.id} and {other.id}"

    # -- processes -------------------------------------------------------------------------------

    def _kill(self, random: Random, life: Life) -> str:
        self.world.end(life, "it was killed", power=False)
        return f"node {life.id}"

    def _power(self, random: Random, life: Life) -> str:
        self.world.end(life, "its power failed", power=True)
        return f"node {life.id}"

    def _crash_at(self, random: Random, life: Life) -> str:
        life.host.files.crash_in = random.randrange(1, 20)
        return f"node {life.id} in {life.host.files.crash_in} touches"

    def _blackout(self, random: Random) -> str:
        for life in self.world.lives():
            self.world.end(life, "the power failed everywhere", power=True)
        return "everywhere"

    def _pause(self, random: Random, life: Life) -> str:
        seconds = random.choice((0.1, 0.2, 0.7, 2.5)) * random.uniform(0.5, 1.5)
        life.pause(seconds)
        return f"node {life.id} for {seconds:.2f} s"

    def _stop(self, random: Random, life: Life) -> str:
        """Stop as the service does: hand over, answer what waits, sync."""

        def stop() -> None:
            if not life.stopped:
                life.node.stop()
                life.directory.state.flush_before_close()
                life.stopped = STOPPED

        def hand_over() -> None:
            life.node.hand_over().addBoth(lambda result: life.later(0.0, "", stop))
            life.later(1.0, "stops", stop)

        life.later(0.0, "is asked to stop", hand_over)
        return f"node {life.id}"

    # -- the disk --------------------------------------------------------------------------------

    def _stall(self, random: Random, life: Life) -> str:
        seconds = random.choice((0.2, 1.0, 2.0)) * random.uniform(0.5, 1.5)
        self.stall(life.id, seconds)
        return f"node {life.id} for {seconds:.2f} s"

    def stall(self, node: int, seconds: float) -> None:
        """Let no write of a node end before this time has passed."""
        self._stalled[node] = self.world.now + seconds

    def _slow_disk(self, random: Random, life: Life) -> str:
        seconds = random.choice((0.01, 0.05, 0.2))
        self.slow_down(life.id, seconds, random.uniform(0.1, 3.0))
        return f"node {life.id}: {seconds} s"

    def slow_down(self, node: int, seconds: float, lasting: float) -> None:
        """Let each write of a node take so many seconds more, on average, for a while."""
        self._slow[node] = seconds

        def recover() -> None:
            self._slow.pop(node, None)

        self.world.schedule(lasting, "", recover)

    def _fail(self, random: Random, life: Life, error: int) -> str:
        life.disk_faulty = True
        files = life.host.files
        files.error, files.only_syncs = error, random.random() < 0.3
        return f"node {life.id}{', syncs only' if files.only_syncs else ''}"

    def _broken_disk(self, random: Random, life: Life) -> str:
        return self._fail(random, life, BROKEN)

    def _full_disk(self, random: Random, life: Life) -> str:
        return self._fail(random, life, FULL)

    def _rest(self, random: Random, life: Life) -> str:
        """Let a node take what it does for the end of a load."""
        life.later(0.0, "rests", lambda: life.node.release_caches())
        return f"node {life.id}"
