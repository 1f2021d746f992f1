"""gRPC's Health service and etcd's HTTP health probes.  Neither requires a token."""

from collections.abc import Mapping, Sequence

import msgspec
from attrs import define, field

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol.messages import Code, HealthCheckRequest, HealthCheckResponse
from uring.errors import UringError
from uring.request_handlers.encoding.replies import Response
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.streams import Stream

TEXT = b"text/plain; charset=utf-8"
_LINEARIZABLE = "linearizable_read"
_CHECKS = {
    "/livez": ("serializable_read",),
    "/readyz": ("data_corruption", "serializable_read", "non_learner", _LINEARIZABLE),
}
"""The names of the checks that etcd 3.6 runs for each probe path.  In uring, the data_corruption
check always passes, because a node with corrupt data exits."""


def _status(engine: Engine, request: HealthCheckRequest) -> HealthCheckResponse:
    """Return the serving status.  As in etcd, a member is SERVING even without a quorum."""
    if request.service:
        return HealthCheckResponse(status="SERVICE_UNKNOWN")
    return HealthCheckResponse(status="SERVING" if engine.is_member else "NOT_SERVING")


async def check(engine: Engine, request: HealthCheckRequest) -> HealthCheckResponse:
    if request.service:
        raise EtcdError(Code.NOT_FOUND, "unknown service")
    return _status(engine, request)


@define(eq=False)
class HealthStream:
    """Sends the serving status immediately, and again whenever it changes."""

    engine: Engine
    stream: Stream
    _request: HealthCheckRequest | None = field(default=None, init=False)
    _sent: HealthCheckResponse | None = field(default=None, init=False)

    def received(self, request: HealthCheckRequest) -> None:
        self._request = request
        self._update()

    def _update(self, result: None = None) -> None:
        if self._request is not None:
            if (status := _status(self.engine, self._request)) != self._sent:
                self._sent = status
                self.stream.send(status)
            self.engine.access.next_update().addCallback(self._update)

    def resumed(self) -> None:
        """Do nothing, because this stream never waits for the client to read."""

    def closed(self) -> None:
        self._request = None


async def probe(engine: Engine, path: str, query: Mapping[str, Sequence[str]]) -> Response | None:
    """Return the response to a health probe, or None if ``path`` isn't a probe path."""
    if path == "/health":
        is_local = "true" in query.get("serializable", ())
        reason = await _problem(engine, "serializable_read" if is_local else _LINEARIZABLE)
        body = msgspec.json.encode({"health": "false" if reason else "true", "reason": reason})
        return Response(503 if reason else 200, body, TEXT)
    folder, _, name = path[1:].partition("/")
    names = [each for each in _CHECKS.get(f"/{folder}", ()) if name in ("", each)]
    if not names:
        return None
    excluded = query.get("exclude", ())
    problems = {each: await _problem(engine, each) for each in names if each not in excluded}
    has_failed = any(problems.values())
    lines = [
        f"[-]{each} failed: {why}" if why else f"[+]{each} ok" for each, why in problems.items()
    ]
    shown = (lines if has_failed or "verbose" in query else []) + ["ok"] * (not has_failed)
    return Response(503 if has_failed else 200, "\n".join([*shown, ""]).encode(), TEXT)


async def _problem(engine: Engine, name: str) -> str:
    if name == "non_learner":
        return "this node is a learner" if engine.status()["role"] == "Learner" else ""
    if name == _LINEARIZABLE:
        try:
            await engine.catch_up()
        except UringError as error:
            return str(error)
    return ""
