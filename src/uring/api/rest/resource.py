"""All REST routes, and the responses to errors."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from importlib.resources import files
from typing import Any, TypeAlias

from attrs import define, field
from msgspec import Struct
from prometheus_client.exposition import generate_latest
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.web.http import Request
from werkzeug import exceptions

from uring.api.dashboard import Dashboard, page, wants_page
from uring.api.rest.cluster import ClusterRoutes
from uring.api.rest.keyspace import KeyspaceRoutes
from uring.api.rest.locks import LockRoutes
from uring.api.rest.metrics import CONTENT_TYPE, ScheduleCollector, make_registry
from uring.api.rest.parameters import parse_query
from uring.api.rest.partitions import PartitionRoutes
from uring.api.rest.ring import RingRoutes
from uring.api.rest.routes import as_json, refuse, shielded, sized
from uring.api.rest.server_sent_events import serve_events
from uring.api.schema import replies
from uring.api.schema.arguments import Revision
from uring.api.schema.asyncapi import asyncapi
from uring.api.schema.schedules import GetSchedules
from uring.errors import MethodNotAllowed, NotFound, UringError

_log = Logger(namespace="uring.rest")


DISK_FREE_BYTES_MIN = 64 * 2**20
"""With less space, the node is about to stop."""
BEHIND_MAX = 10_000
"""The number of committed entries that may wait to be applied."""

TOLERATED = ("disk", "alarms")
"""Checks that do not make a node unready: with a nearly full disk, it still serves reads and
deletes, and the disks of all nodes may fill up at the same time.  The same holds for etcd."""

Checks: TypeAlias = Mapping[str, tuple[bool, str]]
"""For each check whether it succeeded, and details."""


class PeriodParameters(Struct, frozen=True):
    last: Revision = 86_400
    """Seconds."""


@cache
def openapi() -> bytes:
    return files("uring.api.rest").joinpath("openapi.json").read_bytes()


def ready(status: dict[str, Any], disk_free: float) -> Checks:
    """Return the checks of /readyz: whether the node serves clients."""
    behind = status["commit_index"] - status["applied_index"]
    is_member, unavailable = status["role"] != "NonMember", status["unavailable"]
    is_full = 0 <= disk_free < DISK_FREE_BYTES_MIN or "space" in status["fault_codes"]
    is_faulty = any(code not in ("space", "alarm") for code in status["fault_codes"])
    # Clients without a token can see here whether this is the right cluster.
    member = f"node {status['id']} of cluster {status['cluster']}" if is_member else unavailable
    faults = f"{', '.join(status['fault_codes'])}: {'; '.join(status['faults'])}"
    left = [f"{int(disk_free)} bytes left"] if disk_free >= 0 else []
    space = "; ".join([*left, *status["faults"]])
    checks = {
        "member": (is_member, member),
        "leader": (status["leader"] is not None, "" if status["leader"] else "none known"),
        "caught-up": (unavailable is None, (is_member and unavailable) or ""),
        "applied": (behind <= BEHIND_MAX, f"{behind} behind" if behind > BEHIND_MAX else ""),
        "faults": (not is_faulty, faults if is_faulty else ""),
        "disk": (not is_full, space if is_full else ""),
    }
    if status.get("engine"):
        alarm = dict(zip(status["fault_codes"], status["faults"], strict=True)).get("alarm", "")
        checks["alarms"] = (not alarm, alarm)
    return checks


@define(eq=False, slots=False)
class Rest(KeyspaceRoutes, LockRoutes, RingRoutes, PartitionRoutes, ClusterRoutes, Dashboard):
    """All routes except those of single keys."""

    version: str
    counts: Callable[[], tuple[int, int]]
    bounds: Mapping[str, float]
    """The limits for /metrics, by name."""
    _registry: Any = field(default=None, init=False)
    app = KeyspaceRoutes.app

    @app.route("/", methods=["GET"])
    def root(self, request: Request) -> bytes:
        if wants_page(request):
            return page(request, self.engine)
        paths = ["/status", "/kv/{key}", "/mring"]
        return as_json(request, 200, {"name": "uring", "version": self.version, "see": paths})

    @app.route("/status", methods=["GET"])
    def status(self, request: Request) -> bytes:
        return as_json(request, 200, self.engine.status())

    @app.route("/version", methods=["GET"])
    def show_version(self, request: Request) -> bytes:
        return as_json(request, 200, self.version)

    @app.route("/cluster", methods=["GET"])
    def cluster(self, request: Request) -> bytes:
        return as_json(request, 200, self.engine.cluster())

    @app.route("/cluster/timeline", methods=["GET"])
    def timeline(self, request: Request) -> bytes:
        last = parse_query(request.uri, PeriodParameters).last
        return as_json(request, 200, self.engine.history(last))

    @app.route("/warnings", methods=["GET"])
    def warnings(self, request: Request) -> bytes:
        last = parse_query(request.uri, PeriodParameters).last
        return as_json(request, 200, self.engine.warnings(last))

    @app.route("/cluster/findings", methods=["GET"])
    def findings(self, request: Request) -> bytes:
        # Imported when needed, to save memory.
        from uring.diagnosis.cluster_view import SECURE
        from uring.diagnosis.conclusions import diagnose_from_node

        scheme = SECURE if request.isSecure() else ""
        found = diagnose_from_node(self.engine.status(), self.engine.cluster(), scheme)
        data = {"healthy": not found, "findings": [each.json() for each in found]}
        return as_json(request, 200, data)

    @app.route("/disk/probe", methods=["POST"])
    async def probe_disk(self, request: Request) -> bytes:
        return as_json(request, 200, await shielded(self.engine.probe_disk()))

    @app.route("/metrics", methods=["GET"])
    async def metrics(self, request: Request) -> bytes:
        if self._registry is None:
            self._registry = make_registry(self.engine, lambda: self.counts(), self.bounds)
        schedules = ScheduleCollector(await self._measured_schedules())
        text = generate_latest(self._registry) + generate_latest(schedules)
        return sized(request, CONTENT_TYPE, text)

    async def _measured_schedules(self) -> list[dict[str, Any]]:
        """Return the schedules on the leader, or with etcd; a follower might have to wait."""
        status = self.engine.status()
        if status["role"] in ("Leader", "Gateway") and not status["unavailable"]:
            with suppress(UringError):  # the token has prefixes, for example
                _, schedules, _ = await GetSchedules(is_stale=True).run(self.engine)
                return list(schedules)
        return []

    @app.route("/livez", methods=["GET"])
    def livez(self, request: Request) -> bytes:
        return self._health(request, {"reactor": (True, "")})

    @app.route("/readyz", methods=["GET"])
    def readyz(self, request: Request) -> bytes:
        free = self.engine.gauges()["disk_free_bytes"]
        return self._health(request, ready(self.engine.status(), free))

    def _health(self, request: Request, checks: Checks) -> bytes:
        """Respond with a line for each failed check, or for each one if the client wants that."""
        flags = request.uri.partition(b"?")[2].split(b"&")
        verbose = any(flag.partition(b"=")[0] == b"verbose" for flag in flags)
        is_ready = all(is_ok or name in TOLERATED for name, (is_ok, _) in checks.items())
        lines = []
        for name, (is_ok, detail) in checks.items():
            if verbose or not (is_ok or is_ready):
                result = f"[+]{name} ok" if is_ok else f"[-]{name} failed"
                lines.append(f"{result}: {detail}" if detail else result)
        lines.append("ok\n" if is_ready else "not ready\n")
        request.setResponseCode(200 if is_ready else 503)
        return sized(request, b"text/plain; charset=utf-8", "\n".join(lines).encode())

    @app.route("/openapi.json", methods=["GET"])
    def openapi(self, request: Request) -> bytes:
        return sized(request, replies.JSON, openapi())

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
