"""Workers that use the WebSocket protocol Work, as docs/guides/other-languages.md describes it.

They share the partitions of ``partitions.py`` with its Python workers, or a set of items with each
other.  Their commands are sometimes duplicated, and the copy arrives much later.  Besides the
checks of that module, a last checkpoint never fails while its lease lasts.
"""

import json
from contextlib import suppress
from functools import partial
from itertools import count

from attrs import define, field
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import deferLater

from tests.long.sim.actors import Actor, spawn, violated
from tests.long.sim.partitions import COUNT, NAME, PartitionWork
from tests.long.sim.remote import DELAY, Process
from uring.core.recipes.assignments import AssignmentKeys
from uring.core.recipes.items import add_item, remove_item
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session

ITEMS = "bots"
ITEM_COUNT = 4
JOIN = 1
"""The rid of each connection's Join."""
DUPLICATED = 0.1
REPLY_SECONDS = 0.4


class Disconnected(Exception):
    pass


class Connection:
    """Keeps the order of the messages in each direction, however long they are delayed."""

    def __init__(self, process, life, on_message):
        self.process, self.life, self.on_message = process, life, on_message
        self.is_closed = False
        self._rids = count(JOIN + 1)
        self._calls = {}
        self._arrivals = {"node": 0.0, "worker": 0.0}
        self._inbox = []
        self._session = Session(
            life.node.engine, Limits(), "sim", self._reply, lambda busy: None, clock=life.clock
        )
        self._send({"Select": {"rid": 0, "protocol": "Work"}})

    def _delay(self, side):
        now, chance = self.process.world.now, self.process.random
        own = chance.uniform(0.0, 0.6) if chance.random() < 0.02 else DELAY
        self._arrivals[side] = max(self._arrivals[side] + 1e-6, now + own)
        return self._arrivals[side] - now

    def _send(self, message):
        text = json.dumps(message).encode()
        if self.process.reach(f"node:{self.life.id}") is not self.life:
            self.close()
            return
        self.life.later(self._delay("node"), "", partial(self._session.received, text))
        if self.process.random.random() < DUPLICATED and "Select" not in message:
            self.process.world.faults.counts["work: duplicates"] += 1
            late = (
                self._arrivals["node"] - self.process.world.now + self.process.random.uniform(0, 3)
            )
            self.life.later(
                late, "", partial(self._session.received, text.replace(b'"rid": ', b'"rid": -'))
            )

    def _reply(self, text):
        self._inbox.append(json.loads(text))
        self.process.schedule(self._delay("worker"), self._receive)

    def _receive(self):
        message = self._inbox.pop(0)
        if self.process.reach(f"node:{self.life.id}") is None:
            self.close()
        if self.is_closed:
            return
        if message.get("code") in (400, 500):
            violated(self.process.world, f"a worker got {message}")
        elif "code" not in message:
            ((name, fields),) = message.items()
            if fields["rid"] == JOIN:
                self.on_message(self, name, fields)
        elif message["rid"] in self._calls:
            self._calls.pop(message["rid"]).callback((message["code"], message["data"]))

    async def call(self, command, **fields):
        """Return the code and the data of the reply.  A 5xx closes the connection."""
        rid = JOIN if command == "Join" else next(self._rids)
        if self.is_closed:
            raise Disconnected
        reply = self._calls[rid] = Deferred()
        self.process.schedule(REPLY_SECONDS, lambda: rid in self._calls and self.close())
        self._send({command: {"rid": rid, **fields}})
        code, data = await reply
        if code >= 500:
            self.close()
            raise Disconnected
        return code, data

    def close(self):
        """The node notices that only later, so it can still get the duplicates."""
        if not self.is_closed:
            self.is_closed = True
            self.life.later(self.process.random.uniform(0.0, 4.0), "", self._session.close)
            calls, self._calls = self._calls, {}
            for each in calls.values():
                each.errback(Disconnected())


@define(eq=False)
class Task:
    """The work on a partition or item.  It has the attributes of a Partition that checks use."""

    membership: Membership
    key: str
    number: int
    count: int
    token: int
    compare: list
    is_stopping: bool = False
    done: Deferred = field(init=False)

    @property
    def is_held(self):
        return not self.is_stopping and self._is_valid()

    def _is_valid(self):
        return self.membership.is_valid

    def stop(self):
        self.is_stopping = True
        return DeferredList([self.done])


class Membership:
    def __init__(self, process, work, options):
        self.process, self.work, self.options = process, work, options
        self.world = process.world
        self.lease = process.random.randrange(2**52, 2**53)
        self.valid_until = self.world.now + 0.9 * options["ttl"]
        self.token = self.connection = self.grace = None
        self.tasks = {}
        """By the partition's number and the item's name, which is None for the partition."""
        self.unlisted = {}

    @property
    def is_valid(self):
        return self.world.now < self.valid_until

    def sleep(self, seconds):
        return deferLater(self.process.clock, seconds)

    async def run(self):
        while self.is_valid:
            if life := self.process.reach(self.process.endpoints()[0]):
                connection = Connection(self.process, life, self._handle)
                with suppress(Disconnected):
                    await self._serve(connection)
            await self.sleep(0.02)
        await self._stop(lambda place: True)
        if self.connection is not None:
            with suppress(Disconnected):
                await self.connection.call("Revoke", lease=self.lease)
            self.connection.close()

    async def _serve(self, connection):
        place = {
            name: it for name, it in self.options.items() if name in ("partitions", "assignments")
        }
        fields = {**place, "token": self.token} if self.token else self.options
        code, data = await connection.call("Join", lease=self.lease, **fields)
        if code == 200:
            self.world.faults.counts["work: resumes"] += bool(self.token)
            self.token, self.connection = data["token"], connection
            spawn(self.world, self._stop(lambda place: str(place[0]) not in data["partitions"]))
        has_left = False
        while code == 200 and self.is_valid and not (has_left and not self.tasks):
            sent = self.world.now
            code, _ = await connection.call("KeepAlive", lease=self.lease)
            if code == 200 and self.is_valid:
                self.valid_until = sent + 0.9 * self.options["ttl"]
            if self.grace is not None and not has_left:
                has_left, _ = await connection.call("Leave", join=JOIN, grace=self.grace)
            await self.sleep(self.options["ttl"] / 6)
        self.valid_until = 0.0

    def _handle(self, connection, name, fields):
        number = fields.get("partition")
        if name == "Start" and "partitions" in self.options:
            self._start((number, None), number, fields["count"], fields)
        elif name == "Start":
            self.unlisted[number] = {item for part, item in self.tasks if part == number}
        elif name == "Stop":
            spawn(self.world, self._confirm(connection, number, fields["token"]), Disconnected)
        elif name in ("Items", "ItemChanges"):
            for item in fields["items"]:
                self.unlisted[number].discard(item["name"])
                self._start((number, item["name"]), int(item["name"]), ITEM_COUNT, item)
            removed = self.unlisted[number] if fields.get("last") else fields.get("removed", ())
            spawn(self.world, self._stop(lambda place: place[0] == number and place[1] in removed))
        elif name == "Lost":
            self.valid_until = 0.0
        elif name == "Ended":
            connection.close()

    def _start(self, place, number, size, fields):
        previous = self.tasks.get(place)
        if previous is None or previous.token != fields["token"]:
            key = f"{fields['compare'][-1]['key']} of {self.lease}"
            task = self.tasks[place] = Task(
                self, key, number, size, fields["token"], fields["compare"]
            )
            task.done = spawn(self.world, self._run_task(task, previous, place[1] is None))

    async def _stop(self, is_chosen):
        chosen = {place: task for place, task in self.tasks.items() if is_chosen(place)}
        await DeferredList([task.stop() for task in chosen.values()])
        self.tasks = {place: it for place, it in self.tasks.items() if chosen.get(place) is not it}

    async def _confirm(self, connection, number, token):
        await self._stop(lambda place: place[0] == number)
        await connection.call("Stopped", join=JOIN, partition=number, token=token)

    async def _run_task(self, task, previous, is_partition):
        if previous is not None:
            await previous.stop()
        self.work.running[task] = self.process
        try:
            while task.is_held:
                self.work.check(task)
                await self.sleep(self.process.random.uniform(0.02, 0.5))
                if await self._save(task) is False and is_partition and self.is_valid:
                    violated(
                        self.world, f"a checkpoint of {task.key} has failed before its release"
                    )
                self.world.faults.counts["work: last checkpoints"] += task.is_stopping
        finally:
            del self.work.running[task]

    async def _save(self, task):
        """Return whether the checkpoint was stored, or None if that is unknown."""
        put = {"Put": {"key": f"work/{task.number}", "store": str(task.token)}}
        with suppress(Disconnected):
            _, done = await self.connection.call("Txn", compare=task.compare, then=[put])
            if done["succeeded"]:
                self.work.wrote(done["revision"], task)
            return done["succeeded"]


@define(eq=False)
class ItemWork(PartitionWork):
    """All work on the items, of which each is checked like a partition."""

    def wrote(self, revision, part):
        for _, by in self.writes:
            if (by.number, by.token) == (part.number, part.token) and by.key != part.key:
                violated(self.world, f"{part.key} and {by.key} have the token {part.token}")
        super().wrote(revision, part)


class RemoteWorker(Actor):
    """A machine that runs one worker after the other."""

    def __init__(self, world, number, items):
        self.world, self.id, self.items = world, number, items
        self.random = world.random(f"remote worker {number}")

    def lost(self, life):
        """A connection finds that out by itself."""

    async def _wait(self, seconds):
        waiting = Deferred()
        self.world.schedule(seconds, "", lambda: waiting.callback(None))
        await waiting

    async def _work(self):
        chance = self.random
        while not self._over:
            process = Process(self.world, chance)
            place = (
                {"assignments": ITEMS, "count": 2}
                if self.items
                else {"partitions": NAME, "count": COUNT}
            )
            name = chance.choice(("", f"remote {self.id}"))
            options = {**place, "ttl": chance.uniform(1.5, 3.0), "worker": name}
            membership = Membership(process, self.items or self.world.partition_work, options)
            running = spawn(self.world, membership.run())
            for _ in range(chance.randrange(1, 8)):
                await self._wait(chance.uniform(0.2, 1.0))
                self._disturb(membership)
            if chance.random() < 0.7:
                membership.grace = chance.choice((0.0, 1.0))
            else:
                process.kill()
            await running

    def _disturb(self, membership):
        chance, connection = self.random, membership.connection
        fault = chance.choice(("pause", "cut off", "disconnect", "disconnect", "none"))
        if self.items and connection is not None:
            edit = chance.choice((partial(add_item, data=chance.random()),) * 3 + (remove_item,))
            txn = edit(AssignmentKeys(ITEMS), str(chance.randrange(ITEM_COUNT)))
            fields = {"compare": txn.compare, "then": txn.then, "else": txn.otherwise}
            spawn(self.world, connection.call("Txn", **fields), Disconnected)
        if fault == "pause":
            membership.process.paused_until = self.world.now + chance.uniform(0.1, 3.0)
        elif fault == "cut off":
            membership.process.cut_off(chance.uniform(0.1, 2.0))
        elif fault == "disconnect" and connection is not None:
            connection.close()


def remote_workers(world):
    """Return the workers of a world that has keepers."""
    chance = world.random("remote workers")
    items = ItemWork(world) if chance.random() < 0.3 else None
    return [RemoteWorker(world, number, items) for number in range(chance.choice((0, 2, 3)))]
