"""Serves the readiness and liveness probes of a worker that has no web server of its own."""

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from threading import Event, Lock, Thread
from typing import Any

from uring.client import Health
from uring.client.transport import json_text
from uring.core.recipes.argument_checks import check_number, check_text

LOOPBACK = "127.0.0.1"
LOOP_SECONDS = 5.0
"""How long the client's event loop can be blocked before the liveness probe fails."""
POLL_SECONDS = 0.1
TOUCH_SECONDS = 1.0
type CallInLoop = Callable[[Callable[[], object]], None]


@contextmanager
def serving_probes(
    host: str, port: int | None, health: Callable[[], Health], call_in_loop: CallInLoop
) -> Iterator[None]:
    """Serve the ``/readyz`` and ``/livez`` probes during the block, unless ``port`` is None.

    ``/readyz`` reports the result of ``health()``.  The server runs in its own threads, so that it
    can still respond when the client's event loop is blocked.
    """
    if port is None:
        yield
        return
    address = check_text("health_host", host), check_number("health_port", port, 1, 65535)
    liveness = partial(_liveness, call_in_loop)

    def readiness() -> Health:
        alive = liveness()
        return health() if alive else alive

    try:
        server = _Server(address, {"/readyz": readiness, "/livez": liveness})
    except OSError as error:
        text = f"cannot listen on the health port {host}:{port}: {error.strerror}"
        raise OSError(error.errno, text) from None
    with server:
        Thread(
            target=server.serve_forever, args=[POLL_SECONDS], name="uring-health", daemon=True
        ).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def touching_file(path: Path | None, health: Callable[[], Health]) -> Iterator[None]:
    """During the block, touch the file every second while ``health()`` is ok, or else delete it."""
    if path is None:
        yield
        return
    has_ended = Event()
    writing = Lock()

    def monitor() -> None:
        while not has_ended.wait(TOUCH_SECONDS):
            is_healthy = health()
            # If the file cannot be touched, the probe fails, which is the right outcome.
            with writing, suppress(OSError):
                if is_healthy and not has_ended.is_set():
                    path.touch()
                else:
                    path.unlink()

    path.touch()
    path.unlink()
    Thread(target=monitor, name="uring-health-file", daemon=True).start()
    try:
        yield
    finally:
        with writing:
            has_ended.set()
            path.unlink(missing_ok=True)


def _liveness(call_in_loop: CallInLoop) -> Health:
    """Check that the client's event loop is responsive.

    The cluster and the database are deliberately not checked.  A failed liveness probe restarts the
    worker, which would not fix an outage of either.
    """
    has_run = Event()
    call_in_loop(has_run.set)
    is_alive = has_run.wait(LOOP_SECONDS)
    return Health([] if is_alive else [f"the event loop has been blocked for {LOOP_SECONDS:g} s"])


class _Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, address: tuple[str, int], probes: dict[str, Callable[[], Health]]) -> None:
        self.probes = probes
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, _Handler)


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = 10

    def handle(self) -> None:
        with suppress(ConnectionError):  # The prober may have timed out and closed the connection.
            super().handle()

    def do_GET(self) -> None:
        probe = self.server.probes.get(self.path.partition("?")[0])
        if probe is None:
            self.send_error(HTTPStatus.NOT_FOUND, explain="Use /readyz or /livez")
            return
        health = probe()
        answer = {"ok": health.ok, "problems": health.problems}
        if health.notices:
            answer["notices"] = health.notices
        body = json_text.encode(answer)
        self.send_response(HTTPStatus.OK if health else HTTPStatus.SERVICE_UNAVAILABLE)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Disable request logging, because frequent probes would flood the log."""
