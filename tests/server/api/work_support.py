"""Workers of the protocol Work, on an engine in memory whose keeper is real."""

from types import SimpleNamespace

import msgspec

from tests.server.api.multiplexed_peer import Peer, PeerTestCase
from uring.core.engine.requests import read
from uring.core.partitions.keeper import Keeper
from uring.core.partitions.model import load, partitions_range
from uring.request_handlers.websocket.work import reports

JOIN = 100
"""The rid of each Join."""


class Worker(Peer):
    def __init__(self, engine, lease, place, **limits):
        super().__init__(engine, engine.clock, **limits)
        self.lease, self.place = lease, place
        self.send("Select", protocol="Work")
        self.take()

    def join(self, **fields):
        code, self.joined = self.ask("Join", rid=JOIN, lease=self.lease, **self.place, **fields)
        return code

    def notices(self, name):
        """Remove the messages of one kind, and return their fields."""
        found = [each[name] for each in self.sent if name in each]
        self.sent = [each for each in self.sent if name not in each]
        return found

    def numbers(self, name):
        return sorted(each["partition"] for each in self.notices(name))

    def confirm(self, stop):
        return self.ask("Stopped", join=JOIN, partition=stop["partition"], token=stop["token"])

    def save(self, owned, value="1"):
        """Store a checkpoint for a Start or an item, and return whether that has succeeded."""
        put = {"Put": {"key": "checkpoint", "store": value}}
        return self.ask("Txn", compare=owned["compare"], then=[put])[1]["succeeded"]


class WorkTestCase(PeerTestCase):
    place = {"partitions": "jobs"}
    set_name = "jobs"

    def setUp(self):
        super().setUp()
        clock = self.engine.clock
        clock.advance(1000)
        self.patch(reports, "time", SimpleNamespace(time=clock.seconds))
        keeper = Keeper(self.engine, clock, lambda: True, clock.seconds)
        keeper.start()
        self.addCleanup(keeper.stop)

    def pass_time(self, seconds=0.7):
        for _ in range(round(seconds * 10)):
            self.engine.clock.advance(0.1)

    def connect(self, lease, **limits):
        return Worker(self.engine, lease, self.place, **limits)

    def join(self, lease, count=4, limits=(), **fields):
        worker = self.connect(lease, **dict(limits))
        self.assertEqual(worker.join(ttl=60, count=count, **fields), 200, worker.error)
        self.pass_time()
        return worker

    def resume(self, earlier):
        worker = self.connect(earlier.lease)
        self.assertEqual(worker.join(token=earlier.joined["token"]), 200, worker.error)
        self.engine.clock.advance(0)
        return worker

    def stored(self):
        (keys,) = self.successResultOf(read(self.engine, partitions_range(self.set_name)))
        return load(self.set_name, keys.items)

    def report(self, lease):
        text = self.ask("Get", key=f"partitions/{self.set_name}/reports/{lease}")[1]
        return msgspec.json.decode(text)

    def assert_unchanged(self, action):
        before = self.engine.position().revision
        result = action()
        self.assertEqual(self.engine.position().revision, before)
        return result
