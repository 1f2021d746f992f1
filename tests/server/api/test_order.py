"""The order of the changes of one WebSocket."""

from unittest.mock import Mock

import msgspec

from tests.server.api.test_session import SessionTestCase
from uring.core.keyspace.commands import KeepAlive, Revoke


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
        self.assertEqual(self.session.order._leases, {})

    def test_later_renewals_delay_nothing(self):
        """A process with many leases has an unanswered renewal at any time."""
        engine, order = Mock(), self.session.order
        for command in (KeepAlive(1), Revoke(1), KeepAlive(2)):
            order.submit(engine, [command], lambda results: None)
        engine.submit.call_args_list[0].args[1]([None])
        submitted = [each.args[0] for each in engine.submit.call_args_list]
        self.assertEqual(submitted, [[KeepAlive(1)], [KeepAlive(2)], [Revoke(1)]])

    def test_many_tasks_that_end_at_once(self):
        failing = [ring("FinishHandoff", rid, vnode=0, lease=1) for rid in range(2, 1500)]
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
