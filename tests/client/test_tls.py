"""The client with TLS: trusted certificates, and errors."""

import os
from pathlib import Path
from typing import Any

from twisted.internet.endpoints import TCP4ServerEndpoint
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.selection import slow
from tests.support.http import SiteTestCase
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client import Client
from uring.client.errors import TlsFailed, TlsNotSpoken, WrongCertificate
from uring.client.watches import watch
from uring.errors import TlsRequired, UringError
from uring.raft_node.peers.tls import ClientTls, Files
from uring.server.shared_port import PeerOrHttpFactory
from uring.utils.runtime.tls_contexts import authorities

NEVER = 2 * TEST_SECONDS
"""A client timeout so long that a test times out if the client keeps retrying."""


class SecureClientTests(SiteTestCase):
    """A site on a port with TLS."""

    async def setUp(self) -> None:  # type: ignore[override]
        await super().setUp()
        self.authority = Authority.create(Path(self.mktemp()).absolute())
        path = self.authority.issue("server", "localhost")
        tls = ClientTls(Files(str(path), str(path.with_suffix(".key"))))
        door = PeerOrHttpFactory(None, self.site, self.clock, tls)
        endpoint = TCP4ServerEndpoint(self.reactor, 0, interface="127.0.0.1")
        self.door: Any = await endpoint.listen(door)
        self.opened: list[Client] = []

    async def tearDown(self) -> None:  # type: ignore[override]
        for client in self.opened:
            await client.close()
        await self.door.stopListening()
        await super().tearDown()

    def client(self, address: str, ca: Path | None) -> Client:
        port = self.door.getHost().port
        client = Client(f"{address}:{port}", ca=None if ca is None else str(ca), timeout=NEVER)
        self.opened.append(client)
        return client

    async def refused(self, client: Client, kind: type[UringError], text: str) -> None:
        """Check that REST and the WebSocket fail without retries, and that nothing was done."""
        for work in (lambda: client.put("k", "v"), client.connect_websocket):
            with self.assertRaises(kind) as raised:
                await work()
            self.assertIs(type(raised.exception), kind)
            self.assertIn(text, str(raised.exception))
            self.assertTrue(raised.exception.definite)
        self.assertEqual(self.engine.applied, 0)

    async def test_rest_and_websocket(self) -> None:
        """REST and the WebSocket work with a certificate of the authority."""
        client = self.client("https://localhost", self.authority.path)
        await client.put("k", "v")
        self.assertEqual(await client.get("k"), "v")
        session = await client.connect_websocket()
        self.assertEqual(await session.get("k"), "v")
        await session.close()

    async def test_authority_in_home(self) -> None:
        self.patch(os, "environ", {"HOME": str(self.authority.path.parent)})
        client = self.client("https://localhost", Path("~", self.authority.path.name))
        await client.put("k", "v")
        self.assertEqual(await client.get("k"), "v")

    @slow
    async def test_unknown_authority(self) -> None:
        """A certificate of another authority is not trusted."""
        other = Authority.create(Path(self.mktemp()), "other CA")
        for known in (other.path, None):
            await self.refused(self.client("https://localhost", known), TlsFailed, "--ca FILE")

    async def test_wrong_name(self) -> None:
        """A certificate for another name is not trusted."""
        client = self.client("https://127.0.0.1", self.authority.path)
        await self.refused(client, WrongCertificate, "another name")

    async def test_client_without(self) -> None:
        """Without https://, the error says that the node requires TLS."""
        await self.refused(self.client("localhost", None), TlsRequired, "https://")

    @slow
    async def test_node_without(self) -> None:
        """With https://, the error says that the node does not speak TLS."""
        endpoint = TCP4ServerEndpoint(self.reactor, 0, interface="127.0.0.1")
        plain: Any = await endpoint.listen(PeerOrHttpFactory(None, self.site, self.clock))
        self.addCleanup(plain.stopListening)
        address = f"localhost:{plain.getHost().port}"
        client = Client(f"https://{address}", timeout=NEVER)
        self.opened.append(client)
        await self.refused(client, TlsNotSpoken, f"use http://{address}")

    async def test_a_watch_raises_if_its_only_node_does_not_speak_tls(self) -> None:
        self.patch(watch, "REJECTED_SECONDS", 0)
        endpoint = TCP4ServerEndpoint(self.reactor, 0, interface="127.0.0.1")
        plain: Any = await endpoint.listen(PeerOrHttpFactory(None, self.site, self.clock))
        self.addCleanup(plain.stopListening)
        client = Client(f"https://localhost:{plain.getHost().port}", ca=str(self.authority.path))
        self.opened.append(client)
        with self.assertRaises(TlsNotSpoken):
            await client.watch().read(WAIT_SECONDS)


class TrustTests(SynchronousTestCase):
    """Files of authorities."""

    def test_files(self) -> None:
        """The error for a file without a certificate names the file."""
        path = Path(self.mktemp())
        self.assertIn("No such file", str(self.assertRaises(ValueError, authorities, str(path))))
        for content in ("", "nonsense", "-----BEGIN CERTIFICATE-----\nAAAA\n"):
            path.write_text(content)
            self.assertIn(str(path), str(self.assertRaises(ValueError, authorities, str(path))))

    def test_several(self) -> None:
        """A file can contain several authorities."""
        one, two = (Authority.create(Path(self.mktemp()), name) for name in ("one", "two"))
        path = Path(self.mktemp())
        path.write_bytes(one.path.read_bytes() + two.path.read_bytes())
        authorities(str(path))
