"""The witness of a lease, whose worker is the command ``sleep``, and the side of the worker."""

import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from threading import Event, Timer
from typing import Any, cast
from unittest.mock import patch

from twisted.internet.defer import Deferred
from twisted.internet.ssl import DefaultOpenSSLContextFactory
from twisted.internet.task import deferLater
from twisted.trial.unittest import TestCase
from twisted.web.resource import Resource
from twisted.web.server import Site

from contrib.certificates import Authority
from tests.platforms.features import needs_witness
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, until
from uring.client import Client
from uring.client.leases.abandoned import FormerLeases
from uring.client.leases.renewal import HeldLease
from uring.client.witness import program as witness_program
from uring.client.witness.program import BY_WORKER, TIMES_BYTES, LeaseWatcher, seconds
from uring.core.recipes.argument_checks import TTL_SECONDS_MAX
from uring.errors import Unavailable
from uring.utils.runtime.twisted import TwistedRuntime

TTL = 1.0


class Lease(Resource):
    """Answers as a node does, except that the first answer is an error."""

    isLeaf = True

    def __init__(self) -> None:
        super().__init__()
        self.requests: list[str] = []
        self.about: dict[str, Any] = {}
        self.credentials: list[str | None] = []
        """Those of each request for ``about``."""

    def render(self, request: Any) -> bytes:
        if request.path == b"/":
            self.credentials.append(request.getHeader("Authorization"))
            return json.dumps(self.about).encode()
        body = request.content.read().decode()
        self.requests.append(f"{request.method.decode()} {request.path.decode()} {body}".strip())
        if request.getHeader("Authorization") != "Bearer ID.SECRET":
            request.setResponseCode(401)
        elif len(self.requests) == 1:
            request.setResponseCode(503)
        return b"{}"


@needs_witness
class ServeTests(TestCase):
    def test_witness_waits_for_further_leases_if_the_worker_has_a_default_timeout(self) -> None:
        self.addCleanup(socket.setdefaulttimeout, socket.getdefaulttimeout())
        socket.setdefaulttimeout(30)
        own, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        socket.setdefaulttimeout(None)
        with own, socket.socket(fileno=other.detach()) as control:
            Timer(0.1, own.shutdown, [socket.SHUT_WR]).start()
            witness_program.serve(control)
            self.assertEqual(control.recv(1), b"")


@needs_witness
class WatcherTests(TestCase):
    timeout = WAIT_SECONDS  # well below the long TTLs, whose expiry must not pass a test

    async def setUp(self) -> None:  # type: ignore[override]
        from twisted.internet import reactor

        self.reactor = cast(Any, reactor)
        self.lease = Lease()
        authority = Authority.create(Path(self.mktemp()).absolute())
        certificate = authority.issue("server", "localhost")
        key = certificate.with_suffix(".key")
        context = DefaultOpenSSLContextFactory(str(key), str(certificate))
        port = self.reactor.listenSSL(0, Site(self.lease), context, interface="127.0.0.1")
        self.connections = port.factory.protocols
        self.addCleanup(self.until_closed)
        self.addCleanup(port.stopListening)
        closed = socket.create_server(("127.0.0.1", 0))
        self.endpoints = [
            f"127.0.0.1:{closed.getsockname()[1]}",
            f"https://localhost:{port.getHost().port}",
        ]
        closed.close()
        self.ca = str(authority.path)

    def watch(self, members: str = "", **options: Any) -> subprocess.Popen[bytes]:
        """Start a worker whose lease has just been renewed, and its watcher."""
        worker = subprocess.Popen(["sleep", f"{TEST_SECONDS:g}"])
        self.addCleanup(worker.wait)
        self.addCleanup(worker.kill)
        order = {
            "lease": 7,
            "ttl": TTL,
            "silent_for": None,
            "on_stuck": None,
            "pid": worker.pid,
            "endpoints": self.endpoints,
            "headers": {"Authorization": "Bearer ID.SECRET"},
            "ca": self.ca,
            "certificate": None,
        }
        self.channel, other = socket.socketpair()
        self.addCleanup(self.channel.close)
        with tempfile.TemporaryFile() as file:  # conda's Python has no os.memfd_create
            memory = os.dup(file.fileno())
        os.write(memory, bytes(TIMES_BYTES) + members.encode())
        watcher = self.watcher = LeaseWatcher(
            {**order, **options}, other.detach(), memory, witness_program.open_pidfd(worker.pid)
        )
        watcher._times[BY_WORKER] = seconds() + 0.9 * watcher.ttl
        watcher.start()
        return worker

    async def until_requested(self, request: str) -> None:
        await until(lambda: request in self.lease.requests[1:])

    async def until_closed(self) -> None:
        await until(lambda: not self.connections)

    async def test_revoked(self) -> None:
        """The lease of a dead worker is revoked by a node that can serve, with TLS and a token."""
        worker = self.watch()
        worker.kill()
        self.channel.close()
        await self.until_requested("DELETE /lease/7")

    async def test_a_learned_address_gets_the_token_only_as_a_member_with_a_leader(self) -> None:
        dead, learned = self.endpoints
        self.watch(f"ours {learned}", endpoints=[dead], ttl=TEST_SECONDS).kill()
        self.channel.close()
        for digest, has_leader in (("other", True), ("ours", False)):
            self.lease.about = {"cluster_digest": digest, "has_leader": has_leader}
            enough = len(self.lease.credentials) + 2
            await until(lambda enough=enough: len(self.lease.credentials) >= enough)
        self.assertEqual((self.lease.requests, set(self.lease.credentials)), ([], {None}))
        self.lease.about["has_leader"] = True
        await self.until_requested("DELETE /lease/7")

    @slow
    async def test_endpoints_that_hang(self) -> None:
        """A lookup or a node that hangs does not keep the request from the next endpoint."""
        is_over, look_up = Event(), socket.getaddrinfo
        self.addCleanup(is_over.set)
        silent = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(silent.close)

        def hang(host: str, *args: Any) -> Any:
            if host == "hung.test":
                is_over.wait()
                raise socket.gaierror
            return look_up(host, *args)

        self.patch(socket, "getaddrinfo", hang)
        hung = ["hung.test:1", f"127.0.0.1:{silent.getsockname()[1]}"]
        self.watch(ttl=600, endpoints=[*hung, self.endpoints[1]]).kill()
        self.channel.close()
        await self.until_requested("DELETE /lease/7")

    async def test_nodes_are_gone(self) -> None:
        """The witness of a dead worker ends soon, also if no node answers, and the TTL is long."""
        self.patch(witness_program, "REVOKE_SECONDS", 0.2)
        silent = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(silent.close)
        for endpoint in (self.endpoints[0], f"127.0.0.1:{silent.getsockname()[1]}"):
            worker = self.watch(ttl=600, endpoints=[endpoint])
            worker.kill()
            self.channel.close()
            while self.watcher.is_alive():
                await deferLater(self.reactor, 0.01)

    async def test_longest_ttl(self) -> None:
        """The wait for the end of the process is too long for a single call of poll()."""
        worker = self.watch(ttl=TTL_SECONDS_MAX)
        self.channel.close()
        await deferLater(self.reactor, 0.1)
        worker.kill()
        await self.until_requested("DELETE /lease/7")

    @slow
    async def test_closed_descriptors(self) -> None:
        """The lease is neither revoked nor renewed if a live worker has closed its descriptors."""
        self.watch()
        self.channel.close()
        await deferLater(self.reactor, 1.5 * TTL)
        self.assertEqual(self.lease.requests, [])

    @slow
    async def test_silent(self) -> None:
        """A worker is renewed while it is silent, but not for too long; then it is killed."""
        worker = self.watch(silent_for=1.5 * TTL, on_stuck="kill")
        await self.until_requested("POST /lease/7")
        self.assertIsNone(worker.poll())
        await until(lambda: worker.poll() is not None)
        self.channel.close()
        await self.until_requested("DELETE /lease/7")

    async def test_name_lookup(self) -> None:
        """A stuck worker is killed even while the witness waits for the address of a node."""
        is_over = Event()
        self.addCleanup(is_over.set)

        def look_up(*args: Any) -> Any:
            is_over.wait()
            raise socket.gaierror

        self.patch(socket, "getaddrinfo", look_up)
        worker = self.watch(on_stuck="kill")
        await until(lambda: worker.poll() is not None)

    @slow
    async def test_relative_path(self) -> None:
        """The witness finds the file of the authority, although it has another directory."""
        ca = os.path.relpath(self.ca)
        async with Client(self.endpoints[1], ca=ca, token="ID.SECRET") as client:
            assert client.witness is not None
            order = {"lease": 7, "ttl": TTL, "silent_for": None, "on_stuck": None}
            watched = client.witness.watch(lambda: None, [seconds() + TTL, 0, 0], **order)
            assert watched is not None
            await self.until_requested("POST /lease/7")
            watched.release()


class LateTimers:
    """A reactor whose wall clock was set back: no timer fires."""

    def __init__(self, reactor: Any) -> None:
        self._reactor = reactor

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    def callLater(self, *args: Any) -> Any:
        return self._reactor.callLater(3600, lambda: None)


class WorkerTests(TestCase):
    timeout = TEST_SECONDS

    async def held(self, client: Client, reactor: Any) -> tuple[HeldLease, Deferred[str]]:
        class Calls:
            former = FormerLeases(TwistedRuntime(reactor))
            _transport = client._transport

            async def grant(self, ttl: float) -> int:
                return 7

            async def keep_alive(self, lease: int) -> float:
                raise Unavailable

        lost: Deferred[str] = Deferred()
        calls: Any = Calls()
        lease = HeldLease(calls, TwistedRuntime(reactor), TTL, lost.callback, client.witness)
        await lease.begin()
        self.addCleanup(lease.stop)
        return lease, lost

    @needs_witness
    async def test_late_timers(self) -> None:
        """The worker is told in time that its lease ends, even if its timers are late."""
        from twisted.internet import reactor

        async with Client("127.0.0.1:1") as client:
            lease, lost = await self.held(client, LateTimers(reactor))
            self.assertGreater(lease.seconds_left, 0)
            self.assertIn("not renewed", await lost)
            lease.stop()

    @slow
    async def test_embedded(self) -> None:
        """Where Python is embedded, no program is started, and the lease works without it."""
        from twisted.internet import reactor

        self.patch(sys, "executable", "/usr/sbin/uwsgi")
        self.patch(sys, "exec_prefix", "/nonexistent")
        async with Client("127.0.0.1:1") as client:
            lease, lost = await self.held(client, reactor)
            self.assertGreater(lease.seconds_left, 0)
            self.assertIn("not renewed", await lost)

    @needs_witness
    async def test_a_forbidden_system_call_leaks_no_file_descriptor(self) -> None:
        opened = {}

        def create(name: str) -> int:
            with tempfile.TemporaryFile() as file:
                descriptor = os.dup(file.fileno())
            opened[descriptor] = os.fstat(descriptor)
            return descriptor

        def forbid(pid: int) -> int:
            raise PermissionError

        self.enterContext(patch.multiple(os, create=True, memfd_create=create, pidfd_open=forbid))
        async with Client("127.0.0.1:1") as client:
            assert client.witness is not None
            self.assertIsNone(client.witness.watch(lambda: None, [0.0] * 3))
        ((descriptor, memory),) = opened.items()
        # It is closed, or its number has been reused for another file.
        with contextlib.suppress(OSError):
            self.assertFalse(os.path.samestat(os.fstat(descriptor), memory))
