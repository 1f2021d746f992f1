"""The metrics of a member, which it serves by HTTP at the port for its clients."""

from __future__ import annotations

import re

from uring.etcd_engine.grpc.dialer import Dialer
from uring.runtime.base import Condition, Runtime
from uring.runtime.endpoints import SECURE

TIMEOUT_SECONDS = 2.0
BYTES_MAX = 8 << 20
_GAUGE = re.compile(rb"^(etcd_\w+) (-?[0-9]+(?:\.[0-9]+)?(?:e[+-][0-9]{1,2})?)\n", re.MULTILINE)


class _Response:
    def __init__(self, runtime: Runtime) -> None:
        self.data, self.has_ended, self.changed = bytearray(), False, Condition(runtime)

    def data_received(self, data: bytes) -> None:
        if len(self.data) < BYTES_MAX:
            self.data += data

    def connection_lost(self, error: BaseException | None) -> None:
        self.has_ended = True
        self.changed.notify()


async def read_metrics(runtime: Runtime, dialer: Dialer, endpoint: str) -> dict[str, float]:
    """Return etcd's own metrics without labels; none if it does not serve them.

    Raises Unreachable.
    """
    response = _Response(runtime)
    stream = await dialer.connect(endpoint, response, TIMEOUT_SECONDS, "http/1.1")
    try:
        # With HTTP/1.0, the body has no chunks, and ends with the connection.
        host = endpoint.removeprefix(SECURE)
        stream.write(f"GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
        await response.changed.until(lambda: response.has_ended, TIMEOUT_SECONDS)
    finally:
        stream.abort()
    return {name.decode(): float(value) for name, value in _GAUGE.findall(response.data)}
