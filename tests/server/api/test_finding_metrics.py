"""The findings of a node and the problems of workers, in /metrics."""

from prometheus_client.parser import text_string_to_metric_families

from tests.support.commands import put
from tests.support.http import SiteTestCase
from uring.core.engine.requests import write
from uring.core.recipes.problems import PREFIX, PROCESSES_MAX, ProblemReport, ProcessProblems
from uring.errors import Forbidden
from uring.request_handlers.cluster import node_status
from uring.server.api.rest import finding_metrics


class FindingMetricsTests(SiteTestCase):
    async def scrape(self, name):
        """Return a metric's values by the value of its label."""
        response = await self.request("GET", "/metrics")
        self.assertEqual(response.code, 200)
        families = text_string_to_metric_families(response.body.decode())
        (family,) = (each for each in families if each.name == f"uring_{name}")
        return {"".join(each.labels.values()): each.value for each in family.samples}

    async def report(self, process, *kinds):
        reports = tuple(ProblemReport(f"the {kind}", "is stuck", kind) for kind in kinds)
        value = ProcessProblems(str(process), reports).encode()
        await write(self.engine, put(f"{PREFIX}{process}", value))

    async def test_problems_are_counted_by_kind(self):
        self.assertEqual(set((await self.scrape("worker_problems")).values()), {0})
        await self.report(1, "database", "outbox")
        await self.report(2, "database", "a kind of a later release")
        counts = {kind: n for kind, n in (await self.scrape("worker_problems")).items() if n}
        self.assertEqual(counts, {"database": 2, "outbox": 1, "other": 1})
        self.assertEqual((await self.scrape("findings"))["no-progress"], 3)
        self.assertEqual(await self.scrape("check_complete"), {"findings": 1, "problems": 1})

    async def test_problems_that_cannot_be_read_are_not_reported_as_zero(self):
        async def refuse(*_, **__):
            raise Forbidden("the token does not cover this key")

        self.patch(node_status, "read", refuse)
        self.assertEqual(await self.scrape("worker_problems"), {})
        self.assertEqual(await self.scrape("check_complete"), {"findings": 1, "problems": 0})

    async def test_too_many_processes_make_the_check_incomplete(self):
        for process in range(PROCESSES_MAX + 1):
            await self.report(process, "worker")
        self.assertEqual((await self.scrape("worker_problems"))["worker"], PROCESSES_MAX)
        self.assertEqual((await self.scrape("check_complete"))["problems"], 0)

    async def test_a_failing_check_does_not_fail_the_scrape(self):
        self.patch(finding_metrics, "diagnose_from_node", lambda *_, **__: 1 / 0)
        self.assertEqual((await self.scrape("check_complete"))["findings"], 0)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    async def test_silent_voters_and_learners_do_not_count_as_connected(self):
        (own,) = self.engine.cluster()
        peers = [{}, {"age": 60.0}, {"connected": False}, {"voter": False}]
        nodes = [own, *(own | peer | {"id": number} for number, peer in enumerate(peers, 2))]
        self.patch(type(self.engine), "cluster", lambda engine: nodes)
        self.assertEqual(await self.scrape("voters"), {"": 4})
        self.assertEqual(await self.scrape("voters_connected"), {"": 2})
