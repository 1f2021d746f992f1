"""Writing to sockets without waiting for the reactor."""

from pathlib import Path
from typing import Any

from twisted.internet.endpoints import TCP4ClientEndpoint, TCP4ServerEndpoint
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.testing import StringTransport
from twisted.protocols.policies import WrappingFactory
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import SynchronousTestCase, TestCase

from contrib.certificates import Authority
from tests.support.http import RawClient
from tests.support.waiting import TEST_SECONDS
from uring.raft_node.peers.tls import ClientTls, Files
from uring.utils.reactor.sockets import set_buffer_size, write_now

WORD = b"a word in the clear"


class Speaker(Protocol):
    """Writes one word as soon as it is connected."""

    tls: Any = None

    def connectionMade(self) -> None:
        transport: Any = self.transport
        if self.tls is not None:
            transport.startTLS(self.tls)
        write_now(transport, WORD)
        if self.tls is None and hasattr(transport, "dataBuffer"):
            self.left = transport.dataBuffer == b""


class WriteNowTests(TestCase):
    """Plain TCP connections, and connections with TLS."""

    timeout = TEST_SECONDS

    async def said(self, factory: Any) -> bytes:
        """Return the first bytes that a client receives."""
        from twisted.internet import reactor

        endpoint = TCP4ServerEndpoint(reactor, 0, interface="127.0.0.1")
        port: Any = await endpoint.listen(factory)
        number = port.getHost().port
        client: Any = await TCP4ClientEndpoint(reactor, "127.0.0.1", number).connect(
            Factory.forProtocol(RawClient)
        )
        client.write(b"\x16\x03\x01\x00\x05junk!")  # TLS answers by an alert
        received: bytes = await client.until(lambda data: len(data) >= 5)
        client.transport.abortConnection()
        await client.until_closed()
        await port.stopListening()
        return received

    def tls(self) -> ClientTls:
        path = Authority.create(Path(self.mktemp())).issue("server", "localhost")
        return ClientTls(Files(str(path), str(path.with_suffix(".key"))))

    async def test_plain(self) -> None:
        """Data on a plain connection is sent before the next iteration of the reactor."""
        factory = Factory.forProtocol(Speaker)
        built: list[Any] = []
        build = factory.buildProtocol
        factory.buildProtocol = lambda addr: built.append(build(addr)) or built[-1]  # type: ignore
        self.assertEqual(await self.said(factory), WORD)
        self.assertTrue(built[0].left)

    async def test_tls_around_it(self) -> None:
        """Data on a connection that is wrapped in TLS is encrypted."""
        factory = TLSMemoryBIOFactory(self.tls(), False, Factory.forProtocol(Speaker))
        self.assertNotIn(WORD, await self.said(factory))

    async def test_tls_that_was_started(self) -> None:
        """Data on a connection that has started TLS is encrypted."""
        self.patch(Speaker, "tls", self.tls())
        self.assertNotIn(WORD, await self.said(Factory.forProtocol(Speaker)))


class BufferSizeTests(SynchronousTestCase):
    def test_the_size_reaches_the_socket_through_a_wrapper_such_as_tls(self):
        wrapper = WrappingFactory(Factory.forProtocol(Protocol)).buildProtocol(None)
        socket = StringTransport()
        wrapper.makeConnection(socket)
        set_buffer_size(wrapper, 1 << 20)
        self.assertEqual((socket.bufferSize, socket.SEND_LIMIT), (1 << 20, 1 << 20))
