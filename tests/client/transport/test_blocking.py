"""Requests of the blocking client by HTTP, against servers that behave badly."""

import socket
import ssl
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.client.transport.threaded_server import Answer, Server
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client.calls.keys import KeyCalls
from uring.client.errors import TlsFailed
from uring.client.transport.failover import Limits
from uring.client.transport.node_transport import NodeTransport
from uring.client.transport.requests import Request
from uring.errors import OutcomeUnknown, Unavailable
from uring.utils.runtime.http import HttpClient
from uring.utils.runtime.threaded import ThreadedRuntime, run
from uring.utils.runtime.tls_contexts import authorities


def ok(body: bytes, length: int | None = None) -> bytes:
    """Return a whole answer."""
    size = len(body) if length is None else length
    return f"HTTP/1.1 200 OK\r\nContent-Length: {size}\r\n\r\n".encode() + body


class BlockingTests(SynchronousTestCase):
    def server(self, answer: Answer, tls: ssl.SSLContext | None = None) -> Server:
        server = Server(answer, tls)
        self.addCleanup(server.close)
        return server

    def transport(
        self, *endpoints: str, retry: bool = False, ca: str | None = None
    ) -> NodeTransport:
        runtime = ThreadedRuntime()
        limits = Limits(WAIT_SECONDS, WAIT_SECONDS, retry, True)
        network = runtime.network(ca)
        transport = NodeTransport(
            runtime, network, endpoints, limits, http=HttpClient(runtime, network)
        )
        self.addCleanup(lambda: run(transport.close()))
        return transport

    def test_kept_connection(self) -> None:
        """Requests share a connection."""
        server = self.server(lambda _: ok(b'{"kept":1}'))
        transport = self.transport(server.address)
        for _ in range(3):
            answer = run(transport.ask(Request("GET", "/kv/a")))
            self.assertEqual(answer.data, {"kept": 1})
        self.assertEqual(server.connections, 1)

    def test_dead_node(self) -> None:
        """A node that cannot be reached is passed over, also for a write."""
        server = self.server(lambda _: ok(b"{}"))
        with socket.create_server(("127.0.0.1", 0)) as probe:
            dead = f"127.0.0.1:{probe.getsockname()[1]}"
        put = Request("PUT", "/kv/a", b"1")
        self.assertEqual(run(self.transport(dead, server.address).ask(put)).code, 200)
        self.assertIn(b"PUT /kv/a", server.requests[0])
        error = self.assertRaises(Unavailable, run, self.transport(dead).ask(put))
        self.assertIn(f"{dead} (connection refused)", str(error))

    def test_lost_answer(self) -> None:
        """After a lost answer, only repeatable requests are sent to another node."""
        broken = self.server(lambda _: b"")
        cut = self.server(lambda _: ok(b'{"a', length=9))
        fine = self.server(lambda _: ok(b"{}"))
        write = Request("PUT", "/kv/a", b"1")
        for server in (broken, cut):
            transport = self.transport(server.address, fine.address)
            self.assertRaises(OutcomeUnknown, run, transport.ask(write))
        self.assertEqual(fine.requests, [])
        for request in (Request("GET", "/"), Request("PUT", "/kv/a", b"1", repeatable=True)):
            transport = self.transport(broken.address, cut.address, fine.address)
            self.assertEqual(run(transport.ask(request)).code, 200)

    def test_a_connection_that_closes_without_an_answer_is_called_closed(self):
        transport = self.transport(self.server(lambda _: b"").address)
        error = self.assertRaises(OutcomeUnknown, run, transport.ask(Request("PUT", "/kv/a", b"1")))
        self.assertIn("it was closed", str(error))

    def test_retry(self) -> None:
        """Requests are repeated while the cluster cannot serve."""
        answers = [b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n"] * 2 + [ok(b'{"value":"1"}')]
        server = self.server(lambda _: answers.pop(0))
        transport, told = self.transport(server.address, retry=True), list[str]()
        transport.on_wait = lambda: told.append("waiting")
        self.assertEqual(run(KeyCalls(transport).get("a")), "1")
        self.assertEqual((len(server.requests), told), (3, ["waiting"]))

    @slow
    def test_tls(self) -> None:
        """Nothing is sent to a node with another authority, or with another name."""
        authority, other = (Authority.create(Path(self.mktemp()), name) for name in ("one", "two"))
        certificate = authority.issue("server", "localhost")
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
        server = self.server(lambda _: ok(b"{}"), context)
        port = server.address.rpartition(":")[2]

        def ask(host: str, ca: Path | None) -> int:
            file = None if ca is None else str(ca)
            transport = self.transport(f"https://{host}:{port}", ca=file)
            return run(transport.ask(Request("PUT", "/kv/a", b"1"))).code

        self.assertEqual(ask("localhost", authority.path), 200)
        for host, ca in (
            ("localhost", other.path),
            ("localhost", None),
            ("127.0.0.1", authority.path),
        ):
            self.assertIn("certificate", str(self.assertRaises(TlsFailed, ask, host, ca)))
        self.assertEqual(len(server.requests), 1)

    def test_authorities(self) -> None:
        """The error for a file without a certificate names the file."""
        path = Path(self.mktemp())
        self.assertIn("No such file", str(self.assertRaises(ValueError, authorities, str(path))))
        for content in ("", "nonsense", "-----BEGIN CERTIFICATE-----\nAAAA\n"):
            path.write_text(content)
            self.assertIn(str(path), str(self.assertRaises(ValueError, authorities, str(path))))
