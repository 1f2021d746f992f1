"""Reads the reports that a router's workers publish."""

from collections import Counter

from tests.integrations.asgi.support import (
    NAME,
    body,
    eventually,
    start,
)
from uring.client.routers.counting import monitor
from uring.client.workers import reports
from uring.core.recipes.routers import reports_prefix, router_prefix
from uring.core.recipes.worker_reports import WorkerReport


def monitor_of(server):
    return server.app._worker().monitor


def counts_of(server):
    return +Counter(monitor_of(server).traffic.requests)


class Reporting:
    prefix = reports_prefix(NAME)

    def setUp(self):
        super().setUp()
        self.patch(reports, "REPORT_SECONDS", 0)
        for name in ("REPORT_SECONDS", "REVIEW_SECONDS", "TICK_SECONDS"):
            self.patch(monitor, name, 0.01)

        @self.view
        async def status(scope, receive, send):
            await send(start(int(scope["query_string"])))
            await send(body())

    async def report_of(self, server, condition=lambda report: True):
        """Wait for a stored report that has the worker's current counts."""

        async def read():
            lease = server.app._worker().owners.lease
            async for item in self.client.keys(self.prefix):
                report = WorkerReport.of(item).routing
                is_own = lease and item.lease == lease.id
                if is_own and report and report.requests == counts_of(server) and condition(report):
                    return report
            return None

        return await eventually(read, "the report")

    async def stored_text(self):
        return repr([item async for item in self.client.keys(router_prefix(NAME))])
