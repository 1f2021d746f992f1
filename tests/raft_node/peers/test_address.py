"""Addresses and endpoint strings."""

from twisted.internet.address import IPv4Address
from twisted.internet.endpoints import (
    TCP4ClientEndpoint,
    TCP4ServerEndpoint,
    TCP6ClientEndpoint,
    TCP6ServerEndpoint,
    UNIXClientEndpoint,
)
from twisted.internet.error import DNSLookupError
from twisted.internet.interfaces import IReactorPluggableNameResolver
from twisted.internet.protocol import Factory
from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import implementer

from uring.raft_node.peers.address import (
    advertised,
    client_endpoint,
    client_url,
    is_local,
    listener,
    parse,
)
from uring.raft_node.peers.tls import Files
from uring.utils.runtime.twisted_hostnames import HostEndpoint


class AddressTests(SynchronousTestCase):
    """host:port and endpoint strings."""

    def test_parse(self) -> None:
        """Names, IPv4 and bracketed IPv6 addresses have a port."""
        for text, expected in {
            "127.0.0.1:8080": ("127.0.0.1", 8080),
            "[::1]:65535": ("::1", 65535),
            "node-1.example:0": ("node-1.example", 0),
        }.items():
            self.assertEqual(parse(text), expected)

    def test_many_may_wait_to_be_accepted(self) -> None:
        """The backlog is large enough for a thousand clients that connect at once."""
        reactor = MemoryReactorClock()
        listener(reactor, "127.0.0.1:8080").endpoint.listen(Factory())
        ((_, _, backlog, _),) = reactor.tcpServers
        self.assertGreaterEqual(backlog, 1000)

    def test_nonsense(self) -> None:
        """The error for an invalid address contains a valid example."""
        for text in (
            "",
            ":1",
            "host",
            "host:",
            "host:x",
            "host:65536",
            "a:1:2",
            "h ost:1",
            "::1:1",
        ):
            with self.assertRaisesRegex(ValueError, "127.0.0.1:8080"):
                parse(text)

    def test_endpoints(self) -> None:
        """Each form results in the right type of endpoint."""
        reactor = MemoryReactorClock()
        for text, kind in {
            "127.0.0.1:1": TCP4ClientEndpoint,
            "[::1]:1": TCP6ClientEndpoint,
            "node.example:1": HostEndpoint,
            "unix:/run/uring": UNIXClientEndpoint,
        }.items():
            self.assertIsInstance(client_endpoint(reactor, text), kind)
        for text, server in {
            "127.0.0.1:1": TCP4ServerEndpoint,
            "[::1]:1": TCP6ServerEndpoint,
            "tcp:8080:interface=127.0.0.1": TCP4ServerEndpoint,
        }.items():
            self.assertIsInstance(listener(reactor, text).endpoint, server)

    def test_ipv6_interface_needs_no_backslashes(self) -> None:
        files = "privateKey=k:certKey=c"
        for host in ("::", "::1", "2001:db8::", "2001:db8::cafe", "::ffff:10.0.0.7"):
            for written in (host, f"[{host}]", host.replace(":", "\\:")):
                for text in (
                    f"ssl:1:interface={written}:{files}",
                    f"ssl:1:{files}:interface={written}",
                    f"tcp6:1:interface={written}:backlog=5",
                ):
                    reactor = MemoryReactorClock()
                    listener(reactor, text).endpoint.listen(Factory())
                    self.assertEqual(reactor.tcpServers[0][3], host, text)

    def test_ssl(self) -> None:
        """An ssl endpoint needs a port and files; unknown arguments are refused."""
        reactor = MemoryReactorClock()
        text = "ssl:8443:interface=10.0.0.7:privateKey=k.pem:certKey=c\\:1.pem:extraCertChain=x.pem"
        found = listener(reactor, text)
        self.assertEqual(found.files, Files("c:1.pem", "k.pem", chain="x.pem"))
        self.assertEqual(advertised(text), "10.0.0.7:8443")
        for wrong, expected in {
            "ssl:8443": "names no certificate",
            "ssl:8443:privateKey=k": "names no certificate",
            "ssl:privateKey=k:certKey=c": "has no port",
            "ssl:x:privateKey=k:certKey=c": "has no port",
            "ssl:65536:privateKey=k:certKey=c": "has no port",
            "ssl:8443:127.0.0.1:privateKey=k:certKey=c": "without a name",
            "ssl:8443:interface=::privateKey=k:certKey=c": "without a name",
            "ssl:8443:privateKey=k:certKey=c:sslmethod=SSLv3": "unknown sslmethod",
        }.items():
            with self.assertRaisesRegex(ValueError, expected):
                listener(reactor, wrong)

    def test_local(self) -> None:
        """Only loopback addresses and paths are local."""
        for text in (
            "127.0.0.1:8080",
            "127.8.9.1:8080",
            "[::1]:8080",
            "localhost:8080",
            "tcp:8080:interface=127.0.0.1",
            "tcp6:8080:interface=\\:\\:1",
            "ssl:8443:interface=localhost:privateKey=k:certKey=c",
            "unix:/run/uring",
        ):
            self.assertTrue(is_local(text), text)
        for text in (
            "0.0.0.0:8080",
            "[::]:8080",
            "10.0.0.7:8080",
            "localhost.example:8080",
            "node-1:8080",
            "tcp:8080",
            "tcp:8080:interface=10.0.0.7",
            "ssl:8443:privateKey=k:certKey=c",
            "systemd:domain=INET:index=0",
        ):
            self.assertFalse(is_local(text), text)

    def test_advertised(self) -> None:
        """The advertised address requires a specific interface and port."""
        for text, expected in {
            "127.0.0.1:8080": "127.0.0.1:8080",
            "[::1]:8080": "[::1]:8080",
            "tcp:8080:interface=127.0.0.1": "127.0.0.1:8080",
            "tcp:port=8080:interface=10.0.0.7": "10.0.0.7:8080",
            "tcp6:8080:interface=\\:\\:1": "[::1]:8080",
        }.items():
            self.assertEqual(advertised(text), expected)
        for text in ("0.0.0.0:8080", "[::]:8080", "127.0.0.1:0", "tcp:8080", "unix:/run/uring"):
            with self.assertRaisesRegex(ValueError, "--advertise"):
                advertised(text)

    def test_client_url(self) -> None:
        """The URL of a wildcard address has the host by which other nodes reach this one."""
        for text, expected in {
            "10.0.0.7:2379": "http://10.0.0.7:2379",
            "0.0.0.0:2379": "http://node-1:2379",
            "tcp:2379": "http://node-1:2379",
            "tcp6:2379:interface=\\:\\:1": "http://[::1]:2379",
        }.items():
            self.assertEqual(client_url(text, "node-1:8080", False), expected)
        tls = "ssl:2379:privateKey=k:certKey=c"
        self.assertEqual(client_url(tls, "[::1]:8080", True), "https://[::1]:2379")
        with self.assertRaisesRegex(ValueError, "write HOST:PORT"):
            client_url("unix:/run/uring", "node-1:8080", False)


@implementer(IReactorPluggableNameResolver)
class ResolvingReactor(MemoryReactorClock):
    """Knows the addresses in ``hosts``.  The lookup of a name without a list never ends."""

    def __init__(self, hosts):
        super().__init__()
        self.hosts, self.nameResolver = hosts, self

    def resolveHostName(self, receiver, name, portNumber=0):
        if name in self.hosts:
            for host in self.hosts[name]:
                receiver.addressResolved(IPv4Address("TCP", host, portNumber))
            receiver.resolutionComplete()


class HostNameTests(SynchronousTestCase):
    def test_names_reach_the_resolver_unchanged(self):
        for name in ("shop_uring_1", "1db", "DB.example.", "a" * 63, "xn--a", "ab--c", "db-.x"):
            reactor = ResolvingReactor({name: ["10.0.0.7"]})
            client_endpoint(reactor, f"{name}:80").connect(Factory())
            self.assertEqual([each[:2] for each in reactor.tcpClients], [("10.0.0.7", 80)], name)

    def test_every_failed_lookup_ends(self):
        """Otherwise the node would never dial this address again."""
        for name in ("unknown", "silent", "a..b", "a" * 64):
            reactor = ResolvingReactor({"unknown": []})
            connecting = client_endpoint(reactor, f"{name}:80").connect(Factory())
            reactor.advance(60)
            self.assertIn(name, str(self.failureResultOf(connecting, DNSLookupError).value))
