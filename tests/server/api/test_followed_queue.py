"""Random clients of one lock, while reads and watches are late.  The state tells who is right."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.server.api.multiplexed_peer import Peer
from tests.support.fake_engine import FakeEngine
from uring.core.keyspace.commands import DeleteRange, Put, Range, Revoke
from uring.core.recipes.locks import count_holders, split_limit
from uring.core.watch import hub
from uring.errors import Unavailable
from uring.request_handlers.websocket import lock_queue_cache

LEASES = range(1, 7)
STEPS = 120
MIXTURES = (
    [""],
    ["uring:limit=2 "],
    ["", "uring:limit=2 ", "uring:limit=3 ", *["uring:shared "] * 3],
)


def key_of(lease):
    return b"kjobs/%016x" % lease


class Run:
    def __init__(self, test, seed):
        self.test, self.random, self.seed = test, Random(seed), seed
        self.engine = FakeEngine(holding=True)
        self.clients = []
        self.values = {lease: self.random.choice(MIXTURES[seed % 3]) for lease in LEASES}

    def items(self):
        found = self.engine.state_machine.query(self.engine.state, Range(b"kjobs/0", b"kjobs/1"))
        return sorted(found.items, key=lambda item: item.create_revision)

    def tokens(self):
        return {item.name: item.create_revision for item in self.items()}

    def is_turn(self, client):
        older = [
            split_limit(it.value)[0] for it in self.items() if it.create_revision < client["token"]
        ]
        return count_holders([*older, client["limit"]]) > len(older)

    def step(self):
        engine, lease = self.engine, self.random.choice(LEASES)
        value = self.values[lease]
        actions = {
            lambda: self.join(lease, ttl=5, value=value): 5,
            lambda: self.join(lease, token=self.tokens().get(key_of(lease), 1)): 2,
            lambda: engine.submit([Revoke(lease)], list): 3,
            lambda: engine.submit([DeleteRange(key_of(lease))], list): 1,
            lambda: engine.submit([Put(key_of(lease), f"{value}by hand".encode(), lease)], list): 1,
            lambda: engine.submit([Put(b"kjobs/data", b"")], list): 1,
            lambda: engine.held and engine.held.pop(0)(): 25,
            lambda: engine.clock.advance(0): 3,
            lambda: (engine.clock.advance(1), engine.hub.sweep()): 1,
            lambda: engine.hub.end(Unavailable("the test ends the watches")): 1,
            self.disconnect: 3,
        }
        self.random.choices(list(actions), list(actions.values()))[0]()
        self.check()

    def join(self, lease, **fields):
        peer = Peer(self.engine)
        limit, _ = split_limit(self.values[lease].encode())
        self.clients.append({"peer": peer, "key": key_of(lease), "state": "asking", "limit": limit})
        peer.send("Lock", name="jobs", lease=lease, shared=limit > 1, **fields)

    def disconnect(self):
        if self.clients:
            self.clients.pop(self.random.randrange(len(self.clients)))["peer"].session.close()

    def true_state(self, client):
        tokens = self.tokens()
        if tokens.get(client["key"]) != client["token"]:
            return "lost"
        return "holding" if self.is_turn(client) else "waiting"

    def check(self):
        """Nobody is told too early that it has the lock, or that it has lost it."""
        for client in self.clients:
            for message in client["peer"].take():
                if message.get("code") == 200:
                    client["token"] = message["data"]["token"]
                    client["state"] = "waiting" if message["data"]["ahead"] else "holding"
                elif "Acquired" in message:
                    self.test.assertEqual(client["state"], "waiting", self.seed)
                    client["state"] = "holding"
                else:
                    client["state"] = "lost" if "Lost" in message else "ended"
                if client["state"] == "holding":
                    self.test.assertTrue(self.is_turn(client), self.seed)
                elif client["state"] == "lost":
                    self.test.assertEqual(self.true_state(client), "lost", self.seed)

    def settle(self):
        for _ in range(30):
            self.engine.release()
            self.engine.clock.advance(0)
            self.check()


class RandomClientsTests(SynchronousTestCase):
    @slow
    def test_told_in_time(self):
        """In the end, each client knows its state, and nothing remains of those that have left."""
        self.patch(lock_queue_cache, "FIRST_PAGE_KEYS", 1)
        self.patch(lock_queue_cache, "PAGE_KEYS", 2)
        seen = set()
        for seed in range(200):
            run = Run(self, seed)
            for _ in range(STEPS):
                run.step()
            run.settle()
            for client in run.clients:
                seen.add(client["state"])
                self.assertEqual(client["peer"].session.in_flight, 0, seed)
                if client["state"] != "ended":
                    self.assertEqual(client["state"], run.true_state(client), seed)
                client["peer"].session.close()
            run.engine.clock.advance(lock_queue_cache.UNUSED_SECONDS + hub.SWEEP_SECONDS)
            run.engine.hub.sweep()
            self.assertEqual((run.engine.followed_queues, run.engine.hub.count(b"")), ({}, 0), seed)
        self.assertEqual(seen, {"waiting", "holding", "lost", "ended"})
