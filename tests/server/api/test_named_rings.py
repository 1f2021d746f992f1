"""The operations that named rings share with "mring"."""

import msgspec

from tests.support.http import SiteTestCase
from uring.request_handlers.rings import mring as ring

USERS = "/rings/users"


class OperationTests(SiteTestCase):
    """The worker "a" holds all 8 vnodes, of which 4 have to move to "b"."""

    async def setUp(self):
        await super().setUp()
        self.leases = {}
        await self.ask("POST", "/mring?ring=users", {"size": 8})
        await self.join("a")
        await self.join("b")

    async def ask(self, method, path, body=None, code=200):
        response = await self.request(method, path, body)
        self.assertEqual(response.code, code, (path, response.json()))
        return response.json()

    async def join(self, name, weight=1):
        self.leases[name] = (await self.ask("POST", "/lease", {"ttl": 600}, 201))["id"]
        fields = {"instance": name, "ttl": 600, "weight": weight, "address": "h:1", "value": "url"}
        body = {"worker": name, "lease": self.leases[name], **fields}
        await self.ask("POST", f"{USERS}/worker/join", body)

    async def stop(self, name):
        await self.ask("DELETE", f"/lease/{self.leases[name]}")

    async def plan(self, **change):
        return {"plan": (await self.ask("POST", f"{USERS}/plan", change))["plan"]}

    async def loads(self):
        workers = (await self.ask("GET", USERS))["workers"]
        return {each["name"]: (each["vnodes"], each["target"]) for each in workers}

    async def test_path_and_query_select_the_same_ring(self):
        for route in ("node", "vnode/7", "handoff"):
            found = await self.ask("GET", f"{USERS}/{route}")
            self.assertEqual(await self.ask("GET", f"/mring/{route}?ring=users"), found)
        self.assertEqual(found["waiting"], 4)
        vnode = await self.ask("GET", f"{USERS}/vnode/{found['handoffs'][0]['vnode']}")
        self.assertEqual((vnode["owner"], vnode["target"], vnode["value"]), ("a", "b", "url"))

    async def test_request_for_another_ring_never_changes_mring(self):
        await self.ask("POST", "/mring", {"size": 4})
        before = await self.ask("POST", "/mring/node?ring=mring", {"node": "n"})
        plan = (await self.ask("POST", "/mring/plan", {"remove": ["n"]}))["plan"]
        for method, path, body, code in (
            ("POST", "/mring?ring=users", {"size": 4}, 409),
            ("POST", "/mring?ring=users", {"size": 8, "hold": False}, 409),
            ("POST", "/mring?ring=large", {"size": 16_385}, 400),
            ("POST", "/mring/node", {"node": "m", "ring": "users"}, 400),
            ("POST", "/mring/node?ring=users", {"node": "m", "ring": "mring"}, 400),
            ("DELETE", "/mring/node/n?ring=users", None, 404),
            ("DELETE", "/mring/node/n?ring=", None, 400),
            ("POST", "/mring/commit?ring=users", {"plan": plan}, 409),
            ("POST", "/mring/abandon?ring=users", {"node": "n"}, 404),
        ):
            await self.ask(method, path, body, code)
        self.assertEqual(await self.ask("GET", "/mring/node"), before)

    def test_request_without_a_name_has_the_fields_that_older_nodes_digest(self):
        self.assertEqual(msgspec.to_builtins(ring.RemoveNode("a")), {"node": "a"})

    async def test_commit_makes_the_previewed_moves_once(self):
        preview = await self.ask("POST", f"{USERS}/plan", {"weights": {"b": 3}})
        _, before = await self.ask("GET", f"{USERS}/node")
        _, after = await self.ask("POST", f"{USERS}/commit", {"plan": preview["plan"]})
        moved = preview["relocations"]["a"]["destinations"]["b"]
        self.assertEqual(after["vnodes"], sorted(before["vnodes"] + moved))
        await self.ask("POST", f"{USERS}/commit", {"plan": preview["plan"]}, 409)

    async def test_plan_is_outdated_by_a_new_worker_but_not_by_a_restart(self):
        plan = await self.plan(weights={"b": 3})
        await self.stop("a")
        await self.join("a")
        await self.ask("POST", f"{USERS}/commit", plan)
        plan = await self.plan(remove=["a"])
        await self.join("c")
        await self.ask("POST", f"{USERS}/commit", plan, 409)

    async def test_additions_and_zones_are_refused(self):
        await self.ask("POST", f"{USERS}/commit", await self.plan(add=["c"]), 400)
        await self.ask("POST", f"{USERS}/plan", {"zones": {"a": "east"}}, 400)

    async def test_removed_worker_keeps_its_vnodes_until_they_have_moved(self):
        for _ in range(2):
            await self.ask("DELETE", f"{USERS}/node/a")
        await self.ask("DELETE", f"{USERS}/node/b", code=409)
        self.assertEqual(await self.loads(), {"a": (8, 0), "b": (0, 8)})

    async def test_stopped_worker_is_removed_only_if_it_holds_nothing(self):
        await self.stop("a")
        await self.ask("DELETE", f"{USERS}/node/a", code=409)
        await self.stop("b")
        await self.ask("DELETE", f"{USERS}/node/b")
        self.assertEqual(await self.loads(), {"a": (8, 8)})

    async def test_committed_weight_lasts_until_the_worker_asks_for_another(self):
        await self.ask("POST", f"{USERS}/commit", await self.plan(weights={"b": 3}))
        for weight, target in ((1, 6), (0, 0), (1, 6), (7, 7), (1, 4)):
            await self.stop("b")
            await self.join("b", weight)
            self.assertEqual((await self.loads())["b"], (0, target))

    async def test_removal_continues_after_a_restart(self):
        await self.ask("DELETE", f"{USERS}/node/a")
        await self.stop("a")
        await self.join("a")
        self.assertEqual((await self.loads())["a"], (8, 0))
