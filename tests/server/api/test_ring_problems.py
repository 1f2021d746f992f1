"""A ring's progress and problems, in its summary, its findings, the metrics and the node's log."""

import msgspec
from prometheus_client.parser import text_string_to_metric_families
from twisted.logger import Logger, formatEvent

from tests.support.commands import put
from tests.support.http import SiteTestCase
from uring.core.diagnosis.named_rings import check_named_ring
from uring.core.engine.requests import write
from uring.core.keyspace.commands import DeleteRange, Put
from uring.core.named_rings.problem_log import ProblemLog
from uring.core.named_rings.store import PREFIX
from uring.core.named_rings.summary import read_summaries
from uring.core.recipes.problems import ProcessProblems, Report
from uring.core.recipes.rings import Member, Process, Record, Vnode
from uring.errors import Conflict, NotFound

A = 0
B = 1
SETTLED = (4, Vnode(1, "begun", A, A)), (4, Vnode(2, "begun", B, B))
MOVING = SETTLED[0], (3, Vnode(1, "begun", A, B)), (1, Vnode(2, "begun", B, B))


class RingProblemTests(SiteTestCase):
    async def store(self, runs=SETTLED, running="ab", missing=(), ring="r"):
        cluster = self.engine.position().cluster_id.hex()
        members = Member("a", "a", A, 1, 10), Member("b", "b", B, 1, 10)
        record = msgspec.msgpack.encode(Record(0, cluster, True, runs, members))
        await write(self.engine, Put(PREFIX + f"{ring}/record".encode(), record))
        for name in "ab":
            key = PREFIX + f"{ring}/worker/{name}".encode()
            process = msgspec.msgpack.encode(Process(cluster, 1, "", f"at {name}", missing))
            await write(self.engine, Put(key, process) if name in running else DeleteRange(key))

    async def report(self, *texts, ring="r"):
        reports = tuple(Report(f"the worker 'a' of the ring {ring!r}", text) for text in texts)
        await write(self.engine, put("problems/1", ProcessProblems("p", reports).encode()))

    async def gauge(self, name, **options):
        response = await self.request("GET", "/metrics", **options)
        families = text_string_to_metric_families(response.body.decode())
        (family,) = (each for each in families if each.name == f"uring_{name}")
        return {each.labels.get("name"): each.value for each in family.samples}

    async def assert_reported_until_fixed(self, gauge, value, command):
        events = []
        log = ProblemLog(self.engine, lambda: True, Logger(observer=events.append))
        await log.check()
        self.assertEqual(events, [])
        await log.check()
        await log.check()
        (line,) = map(formatEvent, events)
        self.assertIn(command, line)
        self.assertEqual(await self.gauge(gauge), {"r": value})
        await self.store()
        await self.report()
        await log.check()
        self.assertIn("the problem is over", formatEvent(events[-1]))
        self.assertEqual(await self.gauge(gauge), {"r": 0})

    async def test_moving_vnodes_are_listed_with_their_current_owner(self):
        await self.store(MOVING)
        (ring,) = await read_summaries(self.engine)
        workers = [(it["ranges"], it["vnodes"], it["target"]) for it in ring["workers"]]
        self.assertEqual(workers, [([[0, 6]], 7, 4), ([[7, 7]], 1, 4)])
        move = {"source": "a", "target": "b", "vnodes": 3, "ranges": [[4, 6]]}
        self.assertEqual((ring["moves"], ring["settled"], ring["findings"]), ([move], False, []))
        self.assertEqual(await self.gauge("ring_vnodes_pending"), {"r": 3})

    async def test_a_failing_handoff_is_reported(self):
        await self.store(MOVING)
        await self.report("has a stuck handoff: dump fails", "keeps failing: drop fails")
        await self.assert_reported_until_fixed("ring_workers_stuck", 1, "ring show --ring r")

    async def test_a_dead_target_is_reported(self):
        await self.store([(8, Vnode(1, "begun", A, B))], running="a")
        await self.assert_reported_until_fixed("ring_workers_stuck", 1, "remove --ring r b")

    async def test_a_dead_owner_is_reported(self):
        await self.store(running="a")
        await self.assert_reported_until_fixed("ring_vnodes_down", 4, "abandon --ring r b")

    async def test_missing_data_is_reported(self):
        await self.store(missing=[(0, 1)])
        await self.assert_reported_until_fixed("ring_vnodes_missing", 1, "--ring r --force")

    async def test_a_suspension_is_reported_while_no_worker_runs(self):
        await self.store([(8, Vnode(1, "suspended"))], running="")
        await self.assert_reported_until_fixed("ring_vnodes_suspended", 8, "recover --ring r")

    async def test_a_stuck_ring_member_counts_only_for_mring(self):
        await self.store()
        await self.report("has a stuck handoff: no answer", ring="mring")
        self.assertEqual(await self.gauge("ring_workers_stuck"), {"r": 0, "mring": 1})

    async def test_damaged_rings_do_not_hide_the_others(self):
        await self.store(running="a")
        await self.store(missing=[(99, 1)], ring="inconsistent")
        await write(self.engine, Put(PREFIX + b"garbled/record", b"?"))
        found = [ring["findings"][0]["name"] for ring in await read_summaries(self.engine)]
        self.assertEqual(found, ["not-checked", "not-checked", "unserved-work"])
        self.assertEqual(await self.gauge("ring_vnodes_down"), {"r": 4})
        self.assertEqual(await self.gauge("rings_left_out"), {None: 2})
        for name, error in ("garbled", Conflict), ("inconsistent", Conflict), ("x", NotFound):
            with self.assertRaises(error):
                await read_summaries(self.engine, name=name)

    async def test_a_token_with_prefixes_sees_no_reports_and_is_told_so(self):
        await self.store(MOVING)
        await self.report("has a stuck handoff: dump fails")
        admin = await self.request("POST", "/tokens", {"name": "ops", "role": "admin"})
        body = {"name": "shop", "role": "read", "prefixes": ["shop/"]}
        header = f"Bearer {admin.json()['token']}"
        team = await self.request("POST", "/tokens", body, Authorization=header)
        self.assertEqual(await self.gauge("ring_workers_stuck", Authorization=header), {"r": 1})
        header = f"Bearer {team.json()['token']}"
        self.assertEqual(await self.gauge("ring_workers_stuck", Authorization=header), {})
        (ring,) = (await self.request("GET", "/rings", Authorization=header)).json()
        self.assertEqual((ring["stuck"], ring["findings"][0]["name"]), ([], "not-checked"))

    def test_a_summary_of_an_older_node_has_findings(self):
        worker = {"name": "b", "weight": 1, "alive": False, "vnodes": 0, "missing": 0}
        ring = {"name": "r", "size": 8, "suspended": 0, "pending": 4, "workers": [worker]}
        (finding,) = check_named_ring(ring)
        self.assertIn("cannot move to it", finding.text)
