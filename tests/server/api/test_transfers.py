"""Handoffs as in the first release: BeginHandoff, then FinishHandoff or CancelHandoff."""

from tests.support.http import SiteTestCase


class TransferTests(SiteTestCase):
    """The vnodes 4 to 7 belong to n1, and are assigned to n2."""

    async def start(self):
        self.socket = await self.websocket("MRing")
        await self.ask("SetSize", size=8)
        self.lease = await self.join("n1")
        await self.join("n2")

    async def ask(self, name, code=200, **fields):
        reply = await self.socket.ask({name: {"rid": 1, **fields}})
        self.assertEqual(reply["code"], code, reply)
        return reply["data"]

    async def join(self, node):
        joined = await self.ask("Join", node=node, instance="i", address=f"{node}:1")
        self.assertGreater(joined["revision"], 0)
        return joined["lease"]

    async def begin(self, vnode):
        begun = await self.ask("BeginHandoff", vnode=vnode, lease=self.lease)
        self.assertEqual((begun["state"], begun["address"]), ("transferring", "n2:1"))
        return {"vnode": vnode, "lease": self.lease, "began": begun["began"]}

    async def state(self, vnode):
        found = await self.ask("GetVnode", vnode=vnode)
        return found["state"], found["owner"]

    async def test_finishing_a_transfer_moves_the_vnode(self):
        await self.start()
        transfer = await self.begin(4)
        self.assertEqual(await self.begin(4), transfer)
        waiting = (await self.ask("GetHandoffs"))["handoffs"]
        self.assertEqual([each["state"] for each in waiting], ["transferring", *["pending"] * 3])
        await self.ask("FinishHandoff", **transfer)
        self.assertEqual(await self.state(4), ("owned", "n2"))
        await self.ask("BeginHandoff", 409, vnode=4, lease=self.lease)

    async def test_late_finish(self):
        """A cancelled transfer cannot be finished, also if another one has begun."""
        await self.start()
        transfer = await self.begin(4)
        await self.ask("CancelHandoff", **transfer)
        self.assertEqual(await self.state(4), ("pending", "n1"))
        await self.ask("FinishHandoff", 409, **transfer)
        await self.begin(4)
        await self.ask("FinishHandoff", 409, **transfer)
        self.assertEqual(await self.state(4), ("transferring", "n1"))

    async def test_a_transfer_cannot_finish_after_the_receiver_restarts(self):
        await self.start()
        transfer = await self.begin(4)
        await self.join("n2")
        await self.ask("FinishHandoff", 409, **transfer)
        await self.ask("CancelHandoff", **transfer)
        self.assertEqual(await self.state(4), ("pending", "n1"))

    async def test_assigned_back(self):
        """The owner sees a transfer until it has cancelled it, because it may yet be finished."""
        await self.start()
        transfer = await self.begin(4)
        await self.ask("RemoveNode", node="n2")
        await self.ask("FinishHandoff", 409, **transfer)
        self.assertEqual(await self.state(4), ("transferring", "n1"))
        await self.ask("CancelHandoff", **transfer)
        self.assertEqual(await self.state(4), ("owned", "n1"))

    async def test_a_transfer_is_cancelled_when_the_owner_restarts(self):
        await self.start()
        await self.begin(4)
        await self.join("n1")
        self.assertEqual(await self.state(4), ("pending", "n1"))

    async def test_concurrent_transfers_are_limited(self):
        await self.start()
        self.assertEqual((await self.ask("GetHandoffs"))["limits"], {"per_node": 4, "in_all": 64})
        transfer = await self.begin(4)
        for limits in ({"per_node": 1, "in_all": 9}, {"per_node": 9, "in_all": 1}):
            response = await self.request("POST", "/mring/handoff/limits", limits)
            self.assertEqual(response.json(), limits)
            await self.ask("BeginHandoff", 503, vnode=5, lease=self.lease)
        await self.ask("FinishHandoff", **transfer)
        await self.begin(5)
        await self.ask("Limit", 400, per_node=0, in_all=1)
