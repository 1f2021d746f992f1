"""Combines all REST routes into one app, and converts errors to responses."""

from collections.abc import Callable, Mapping
from importlib.resources import files
from typing import Any

from attrs import define, field
from prometheus_client.exposition import generate_latest
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.web.http import Request
from werkzeug import exceptions

from uring.core.engine.requests import compute
from uring.errors import MethodNotAllowed, NotFound, UringError
from uring.request_handlers.cluster.node_status import (
    GetCluster,
    GetFindings,
    GetTimeline,
    GetWarnings,
    ProbeDisk,
)
from uring.request_handlers.cluster.readiness import Checks, ready, report
from uring.request_handlers.encoding import replies
from uring.request_handlers.job_summary.all_jobs import summary_for_metrics
from uring.request_handlers.websocket.description.asyncapi import asyncapi
from uring.server.api.dashboard import Dashboard, page, wants_page
from uring.server.api.expected_cluster import membership
from uring.server.api.rest.base_routes import as_json, refuse, sized
from uring.server.api.rest.cluster import ClusterRoutes
from uring.server.api.rest.finding_metrics import collect_findings
from uring.server.api.rest.jobs import JobRoutes
from uring.server.api.rest.leases_and_locks import LeaseAndLockRoutes
from uring.server.api.rest.metrics import CONTENT_TYPE, JobCollector, make_registry
from uring.server.api.rest.multi_key import MultiKeyRoutes
from uring.server.api.rest.named_rings import NamedRingRoutes
from uring.server.api.rest.parameters import parse_query
from uring.server.api.rest.partitions import PartitionRoutes
from uring.server.api.rest.rate_limits import RateLimitRoutes
from uring.server.api.rest.ring import RingRoutes
from uring.server.api.rest.ring_metrics import RingCollector, collect_rings
from uring.server.api.rest.router_metrics import collect_routers
from uring.server.api.rest.routers import RouterRoutes
from uring.server.api.rest.server_sent_events import serve_events

_log = Logger(namespace="uring.rest")
# Read at startup, because an upgrade may replace or delete the file while the node runs.
OPENAPI = files("uring.server.api.rest").joinpath("openapi.json").read_bytes()


@define(eq=False, slots=False)
class Rest(
    MultiKeyRoutes,
    LeaseAndLockRoutes,
    RingRoutes,
    NamedRingRoutes,
    RouterRoutes,
    PartitionRoutes,
    JobRoutes,
    RateLimitRoutes,
    ClusterRoutes,
    Dashboard,
):
    """All REST routes except the single-key routes, which are in ``single_key.py``."""

    version: str
    counts: Callable[[], tuple[int, int]]
    bounds: Mapping[str, float]
    """The configured limits by name, reported in /metrics."""
    _registry: Any = field(default=None, init=False)
    app = MultiKeyRoutes.app

    @app.route("/", methods=["GET"])
    def root(self, request: Request) -> bytes:
        if wants_page(request):
            return page(request, self.engine)
        paths = ["/status", "/kv/{key}", "/mring"]
        about = {"name": "uring", "version": self.version, "see": paths}
        return as_json(request, 200, about | membership(self.engine))

    @app.route("/status", methods=["GET"])
    def status(self, request: Request) -> bytes:
        return as_json(request, 200, self.engine.status())

    @app.route("/version", methods=["GET"])
    def show_version(self, request: Request) -> bytes:
        return as_json(request, 200, self.version)

    @app.route("/cluster", methods=["GET"])
    async def cluster(self, request: Request) -> bytes:
        return await self.run(request, GetCluster())

    @app.route("/cluster/timeline", methods=["GET"])
    async def timeline(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, GetTimeline))

    @app.route("/warnings", methods=["GET"])
    async def warnings(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, GetWarnings))

    @app.route("/cluster/findings", methods=["GET"])
    async def findings(self, request: Request) -> bytes:
        return await self.run(request, GetFindings(request.isSecure()))

    @app.route("/disk/probe", methods=["POST"])
    async def probe_disk(self, request: Request) -> bytes:
        return await self.run(request, ProbeDisk())

    @app.route("/metrics", methods=["GET"])
    async def metrics(self, request: Request) -> bytes:
        if self._registry is None:
            self._registry = make_registry(self.engine, lambda: self.counts(), self.bounds)
        jobs = await self._job_metrics()
        findings = await collect_findings(self.engine)
        collector = await collect_rings(self.engine, findings.processes)
        rings = await compute(self.engine, lambda: generate_latest(collector), collector.is_large)
        routers = await self._router_metrics(collector)
        node = generate_latest(self._registry) + generate_latest(findings)
        return sized(request, CONTENT_TYPE, node + rings + routers + jobs)

    async def _router_metrics(self, rings: RingCollector) -> bytes:
        collector = await collect_routers(self.engine, rings.rings)
        return await compute(self.engine, lambda: generate_latest(collector), collector.is_large)

    async def _job_metrics(self) -> bytes:
        summary = await summary_for_metrics(self.engine, self.passes)
        partitions = await summary_for_metrics(self.engine, self.passes.of_partitions)
        collector = JobCollector.of(summary, partitions, self.engine.measures.timers.sets)
        return await compute(self.engine, collector.render, collector.is_large)

    @app.route("/livez", methods=["GET"])
    def livez(self, request: Request) -> bytes:
        return self._health(request, {"reactor": (True, "")})

    @app.route("/readyz", methods=["GET"])
    def readyz(self, request: Request) -> bytes:
        free = self.engine.gauges()["disk_free_bytes"]
        return self._health(request, ready(self.engine.status(), free))

    def _health(self, request: Request, checks: Checks) -> bytes:
        flags = request.uri.partition(b"?")[2].split(b"&")
        verbose = any(flag.partition(b"=")[0] == b"verbose" for flag in flags)
        status, text = report(checks, verbose)
        request.setResponseCode(status)
        return sized(request, b"text/plain; charset=utf-8", text.encode())

    @app.route("/openapi.json", methods=["GET"])
    def openapi(self, request: Request) -> bytes:
        return sized(request, replies.JSON, OPENAPI)

    @app.route("/asyncapi.json", methods=["GET"])
    def asyncapi(self, request: Request) -> bytes:
        return sized(request, replies.JSON, asyncapi())

    @app.route("/watch", methods=["GET"])
    def watch(self, request: Request) -> Deferred[bytes] | bytes:
        return serve_events(request, self.engine)

    # -- errors ----------------------------------------------------------------------------------

    @app.handle_errors(UringError)  # type: ignore[arg-type]
    def failed(self, request: Request, failure: Any) -> bytes:
        return refuse(request, failure.value)

    @app.handle_errors(exceptions.HTTPException)  # type: ignore[arg-type]
    def unroutable(self, request: Request, failure: Any) -> bytes:
        error = failure.value
        if isinstance(error, exceptions.MethodNotAllowed):
            allowed = sorted({*(error.valid_methods or ()), "OPTIONS"})
            request.setHeader(b"Allow", ", ".join(allowed).encode())
            if request.method == b"OPTIONS":
                request.setResponseCode(204)
                return b""
            return refuse(request, MethodNotAllowed(f"this path supports {', '.join(allowed)}"))
        why = "there is nothing at this path; GET /openapi.json lists all paths"
        return refuse(request, NotFound(why))

    @app.handle_errors(CancelledError)  # type: ignore[arg-type]
    def gone(self, request: Request, failure: Any) -> bytes:
        return b""  # the client has disconnected

    @app.handle_errors(Exception)  # type: ignore[arg-type]
    def broken(self, request: Request, failure: Any) -> bytes:
        _log.failure("a request failed", failure=failure)
        return refuse(request, replies.INTERNAL)
