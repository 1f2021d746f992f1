"""The order of one WebSocket's commands."""

from functools import partial
from random import Random
from unittest.mock import Mock

import msgspec
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.server.api.session_support import SessionTestCase
from tests.support.fake_engine import FakeEngine
from tests.support.properties import examples
from uring.core.keyspace.commands import KeepAlive, Revoke
from uring.errors import Unavailable
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session


def ring(name, rid, **fields):
    return {"As": {"protocol": "MRing", "cmd": {name: {"rid": rid, **fields}}}}


def put(rid):
    return {"Put": {"rid": rid, "key": f"k{rid}", "store": ""}}


class OrderTests(SessionTestCase):
    def setUp(self):
        super().setUp()
        self.select("KV")
        self.ask(ring("SetSize", 0, size=8))
        self.sent.clear()

    def pipeline(self, *messages):
        """Return the rids of the replies, if each request to the engine takes one round."""
        self.engine.holding = True
        self.session.received(*map(msgspec.json.encode, messages))
        while self.engine.held:
            self.engine.release()
        return [each["rid"] for each in self.sent]

    def test_tasks(self):
        """A task takes several requests to the engine, and a put only one."""
        order = self.pipeline(
            put(1), ring("AddNode", 2, node="a"), put(3), ring("RemoveNode", 4, node="a"), put(5)
        )
        self.assertEqual(order, [1, 2, 3, 4, 5])
        self.assertEqual([each["code"] for each in self.sent], [201, 200, 201, 200, 201])

    def test_renewal_overtakes_task(self):
        renewal = {"KeepAlive": {"rid": 2, "lease": 1}}
        self.assertEqual(self.pipeline(ring("AddNode", 1, node="a"), renewal), [2, 1])

    def test_renewal_follows_its_lease(self):
        """A renewal does not overtake the revocation of its lease, which waits for a task."""
        self.ask({"Grant": {"rid": 0, "ttl": 5}})
        self.sent.clear()
        revocation, renewal = (
            {"Revoke": {"rid": 2, "lease": 1}},
            {"KeepAlive": {"rid": 3, "lease": 1}},
        )
        self.assertEqual(
            self.pipeline(ring("AddNode", 1, node="a"), revocation, renewal), [1, 2, 3]
        )
        self.assertEqual(self.sent[-1]["code"], 404)

    def test_revocation_follows_renewal(self):
        """The engine keeps no order between the two, so it gets one after the other's answer."""
        self.engine.holding = True
        self.session.received(
            b'{"KeepAlive":{"rid":1,"lease":1}}', b'{"Revoke":{"rid":2,"lease":1}}'
        )
        self.assertEqual(len(self.engine.held), 1)
        self.assertEqual(self.pipeline(put(3)), [1, 2, 3])
        self.assertEqual(len(self.session.order._turns), 0)

    def test_later_renewals_delay_nothing(self):
        """A process with many leases has an unanswered renewal at any time."""
        engine, order = Mock(), self.session.order
        for command in (KeepAlive(1), Revoke(1), KeepAlive(2)):
            order.submit(engine, [command], lambda results: None)
        engine.submit.call_args_list[0].args[1]([None])
        submitted = [each.args[0] for each in engine.submit.call_args_list]
        self.assertEqual(submitted, [[KeepAlive(1)], [KeepAlive(2)], [Revoke(1)]])

    @slow
    def test_many_tasks_that_end_at_once(self):
        failing = [ring("FinishHandoff", rid, vnode=0, lease=1, joined=1) for rid in range(2, 1500)]
        self.assertEqual(self.pipeline(put(1), *failing), list(range(1, 1500)))

    def test_one_client(self):
        """The engine postpones the commands of a client together."""
        self.session.engine = engine = Mock(wraps=self.engine, measures=self.engine.measures)
        self.session.received(
            msgspec.json.encode(put(1)),
            b'{"Unlock":{"rid":2,"name":"jobs","lease":7,"token":3}}',
            b'{"Revoke":{"rid":3,"lease":7}}',
        )
        clients = [each.args[3] for each in engine.submit.call_args_list]
        self.assertEqual(clients, [self.session.order] * 3)


class ShufflingEngine(FakeEngine):
    """Keeps the order of writes, as a node does, but runs reads at any time."""

    def __init__(self):
        super().__init__()
        self.writes = []
        self.reads = []

    def submit(self, commands, done, check=None, client=None):
        self.writes.append(partial(super().submit, commands, done, check, client))

    def query(self, queries, done, stale=False, check=None, is_wanted=None):
        self.reads.append(partial(super().query, queries, done, stale, check))

    def run(self, random):
        while self.writes or self.reads:
            place = random.randrange(-bool(self.writes), len(self.reads))
            (self.writes.pop(0) if place < 0 else self.reads.pop(place))()


class Connection:
    def __init__(self, engine, is_multiplexed=False, **limits):
        self.replies = {}
        self.busy = []
        self.session = Session(
            engine,
            evolve(Limits(), **limits),
            "1",
            self._received,
            self.busy.append,
            is_multiplexed=is_multiplexed,
        )
        self.send({"Select": {"rid": 0, "protocol": "KV"}})

    def _received(self, text):
        reply = msgspec.json.decode(text)
        for each in reply if isinstance(reply, list) else [reply]:
            if "code" in each:
                self.replies[each["rid"]] = (each["code"], each["data"])

    def send(self, *messages):
        self.session.received(*map(msgspec.json.encode, messages))


def command(name, rid, **fields):
    return {name: {"rid": rid, **fields}}


KEYS = st.sampled_from("abc")
VALUES = st.sampled_from("123")
STORE = st.fixed_dictionaries({"key": KEYS, "store": VALUES})
KV_COMMANDS = {
    "Get": st.fixed_dictionaries({"key": KEYS}, optional={"consistency": st.just("stale")}),
    "Look": st.fixed_dictionaries({"key": KEYS}),
    "Put": STORE | st.fixed_dictionaries({"key": KEYS, "store": VALUES, "if_revision": st.just(0)}),
    "Cas": st.fixed_dictionaries({"key": KEYS, "store": VALUES, "check": st.none() | VALUES}),
    "Delete": st.fixed_dictionaries({"key": KEYS}),
    "Txn": st.fixed_dictionaries({"then": st.tuples(st.fixed_dictionaries({"Put": STORE}))}),
}
RING_COMMANDS = {
    "GetSize": st.just({}),
    "SetSize": st.just({"size": 4}),
    "GetNodes": st.just({}),
    "AddNode": st.fixed_dictionaries({"node": KEYS}),
    "RemoveNode": st.fixed_dictionaries({"node": KEYS}),
}
COMMANDS = st.one_of(
    st.tuples(st.just(name), fields) for name, fields in (KV_COMMANDS | RING_COMMANDS).items()
)


class PastedSessionTests(SynchronousTestCase):
    def setUp(self):
        self.engine = ShufflingEngine()
        self.connection = Connection(self.engine)
        self.replies = self.connection.replies

    @settings(max_examples=examples(200), deadline=None, database=None)
    @given(
        st.lists(COMMANDS, min_size=2, max_size=25),
        st.sampled_from(["together", "separately", "batch"]),
        st.integers(),
    )
    def test_pasted_commands_answer_as_if_they_were_typed(self, commands, arrival, seed):
        messages = [
            (ring if name in RING_COMMANDS else command)(name, rid, **fields)
            for rid, (name, fields) in enumerate(commands, 1)
        ]
        typed = Connection(FakeEngine())
        for message in messages:
            typed.send(message)
        engine = ShufflingEngine()
        pasted = Connection(engine)
        if arrival == "separately":
            for message in messages:
                pasted.send(message)
        else:
            pasted.send(*([messages] if arrival == "batch" else messages))
        engine.run(Random(seed))
        self.assertEqual(pasted.replies, typed.replies)
        self.assertEqual(len(pasted.session.order._turns), 0)

    def test_reads_take_no_turns_until_a_write_arrives(self):
        self.connection.send(command("Get", 1, key="a"))
        self.assertEqual(len(self.connection.session.order._turns), 0)
        self.connection.send(command("Put", 2, key="a", store="1"))
        self.assertEqual(self.engine.writes, [])
        self.engine.run(Random(0))
        self.assertEqual(self.replies, {1: (404, None), 2: (201, None)})

    def test_blank_messages_are_ignored(self):
        get = msgspec.json.encode(command("Get", 1, key="a"))
        self.connection.session.received(b"", b"\n", get, b" \t\r\n", "\xa0\n".encode())
        self.connection.session.received(b"\n")
        self.engine.reads.pop()()
        self.assertEqual(self.replies, {1: (404, None)})

    def test_reads_of_other_subjects_do_not_wait_for_a_write(self):
        self.connection.send(command("Put", 1, key="a", store="1"))
        self.connection.send(*(command("Get", rid, key=key) for rid, key in enumerate("bab", 2)))
        self.connection.send(ring("GetSize", 5))
        while self.engine.reads:
            self.engine.reads.pop()()
        self.assertEqual(sorted(self.replies), [2, 4, 5])

    def test_renewal_does_not_wait_behind_a_waiting_write(self):
        self.connection.send(
            command("Get", 1, key="a"),
            command("Put", 2, key="a", store="1"),
            command("KeepAlive", 3, lease=1),
        )
        self.engine.writes.pop()()
        self.assertEqual(sorted(self.replies), [3])

    def test_multiplexed_reads_do_not_wait(self):
        connection = Connection(self.engine, is_multiplexed=True)
        connection.send(command("Put", 1, key="a", store="1"), command("Get", 2, key="a"))
        self.engine.reads.pop()()
        self.assertEqual(connection.replies, {2: (404, None)})

    def test_waiting_read_keeps_the_token_with_which_it_was_sent(self):
        other = ShufflingEngine()
        self.connection.send(command("Put", 1, key="a", store="1"), command("Get", 2, key="a"))
        self.connection.session.engine = other
        self.engine.run(Random(0))
        self.assertEqual(self.replies[2], (200, "1"))

    @slow
    def test_thousands_of_waiting_commands_can_fail_at_once(self):
        engine = FakeEngine(holding=True)
        connection = Connection(engine)
        for rid in range(1, 3000, 2):
            connection.send(
                command("Put", rid, key="a", store=""), command("Get", rid + 1, key="a")
            )
        engine.error = Unavailable("no leader")
        engine.release()
        self.assertEqual(len(connection.replies), 3000)

    def test_client_is_paused_while_large_writes_wait(self):
        connection = Connection(self.engine, backlog_bytes=10_000)
        connection.send(command("Get", 1, key="a"))
        for rid in range(2, 6):
            connection.send(command("Put", rid, key="a", store="v" * 4000))
        self.assertEqual(connection.busy, [True])
        self.engine.run(Random(0))
        self.assertEqual(connection.busy, [True, False])
