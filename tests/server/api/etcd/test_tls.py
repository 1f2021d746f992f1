"""etcd's API over TLS."""

from pathlib import Path
from typing import Any

from twisted.internet.endpoints import TCP4ClientEndpoint, wrapClientTLS
from twisted.internet.protocol import Factory
from twisted.internet.ssl import Certificate, optionsForClientTLS

from contrib.certificates import Authority
from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.support.http import RawClient
from uring.core.etcd_protocol.http2_frames import Kind, frame
from uring.core.etcd_protocol.messages import PutRequest, PutResponse
from uring.raft_node.peers.tls import ClientTls, Files
from uring.server.shared_port import PeerOrHttpFactory


class TlsTests(EtcdTestCase):
    def factory(self) -> Any:
        self.authority = Authority.create(Path(self.mktemp()))
        path = self.authority.issue("server", "localhost")
        files = Files(str(path), str(path.with_suffix(".key")))
        https = ClientTls(files, (b"http/1.1", b"h2"))
        return PeerOrHttpFactory(None, super().factory(), self.clock, https)

    async def connect(self, *protocols: bytes) -> RawClient:
        trust = Certificate.loadPEM(self.authority.path.read_bytes())
        options = optionsForClientTLS(
            "localhost", trust, acceptableProtocols=list(protocols) or None
        )
        tcp = TCP4ClientEndpoint(self.reactor, "127.0.0.1", self.number)
        client: Any = await wrapClientTLS(options, tcp).connect(Factory.forProtocol(RawClient))
        self.clients.append(client)
        return client  # type: ignore[no-any-return]

    async def test_both_protocols(self) -> None:
        """JSON and gRPC share the port."""
        await (await self.grpc()).call("KV/Put", PutRequest(key=b"a"), PutResponse)
        self.assertEqual((await self.ask("kv/range", {"key": b64("a")}))["count"], "1")

    async def test_choice(self) -> None:
        """Clients of gRPC get HTTP/2; those that support both get HTTP/1.1, which has JSON."""
        for offered, expected in (((b"h2",), b"h2"), ((b"h2", b"http/1.1"), b"http/1.1")):
            client = await self.connect(*offered)
            client.write(b"GET /version HTTP/1.1\r\n\r\n")
            await client.until(bool)
            transport: Any = client.transport
            self.assertEqual(transport.negotiatedProtocol, expected)

    async def test_close(self) -> None:
        """The node closes a connection at once after an invalid frame."""
        client = await self.grpc()
        client.write(frame(Kind.PUSH_PROMISE, 0, 1, bytes(4)))
        await client.raw.until_closed()
        self.assertEqual(len(client.of(Kind.GOAWAY)), 1)
