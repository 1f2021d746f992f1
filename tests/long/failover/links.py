"""The link between clients and a node: a relay that can be silent or slow, or refuse WebSockets."""

from collections import deque

from twisted.internet import reactor
from twisted.internet.endpoints import TCP4ClientEndpoint, connectProtocol
from twisted.internet.protocol import Factory, Protocol

from contrib.cluster import free_ports

NO_UPGRADE = b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
PIECE_BYTES = 1400


class Link(Factory):
    """Each connection has ``rate`` bytes a second, and a ``delay``, in each direction.

    The relay takes any amount of data at once, so that a sender cannot see how much has arrived.
    """

    noisy = False

    def __init__(self, port, has_websockets=True, rate=None, delay=0.0):
        self.port, self.has_websockets, self.rate, self.delay = port, has_websockets, rate, delay
        self.is_silent = False
        self.ends = set()
        (own,) = free_ports(1)
        self.endpoint = f"127.0.0.1:{own}"
        self.listener = reactor.listenTCP(own, self, interface="127.0.0.1")

    def buildProtocol(self, addr):
        return _End(self)

    def heal(self):
        """Pass data again.  Connections may have a gap, so they are ended."""
        if self.is_silent:
            self.is_silent = False
            for end in list(self.ends):
                end.transport.abortConnection()


class _End(Protocol):
    def __init__(self, link, other=None):
        self.link, self.other = link, other
        self._unsent, self._free_at, self._is_dialling = deque(), 0.0, False

    def connectionMade(self):
        self.link.ends.add(self)
        self.transport.setTcpNoDelay(True)

    def dataReceived(self, data):
        link = self.link
        if not link.has_websockets and b"Upgrade: websocket" in data:
            self.transport.write(NO_UPGRADE)
            self.transport.loseConnection()
        elif not link.is_silent:
            size = PIECE_BYTES if link.rate else len(data)
            for start in range(0, len(data), size):
                self._queue(data[start : start + size])

    def connectionLost(self, reason):
        self.link.ends.discard(self)
        self._queue(None)

    def _queue(self, piece):
        now, link = reactor.seconds(), self.link
        busy = len(piece) / link.rate if piece and link.rate else 0.0
        self._free_at = max(self._free_at, now) + busy
        self._unsent.append((self._free_at + link.delay, piece))
        if self.other is None and not self._is_dialling:
            self._is_dialling = True
            target = TCP4ClientEndpoint(reactor, "127.0.0.1", link.port)
            dialling = connectProtocol(target, _End(link, self))
            dialling.addCallbacks(self._dialled, lambda _: self.transport.abortConnection())
        elif self.other is not None and len(self._unsent) == 1:
            self._pass_on()

    def _dialled(self, other):
        self.other = other
        self._pass_on()

    def _pass_on(self):
        while self._unsent and self._unsent[0][0] <= reactor.seconds():
            _, piece = self._unsent.popleft()
            if self.link.is_silent:
                continue
            if piece is None:
                self.other.transport.loseConnection()
            else:
                self.other.transport.write(piece)
        if self._unsent:
            reactor.callLater(max(0.0, self._unsent[0][0] - reactor.seconds()), self._pass_on)
