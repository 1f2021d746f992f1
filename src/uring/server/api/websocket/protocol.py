"""Extends autobahn's WebSocket protocol with a fast path for complete text frames."""

from collections.abc import Sequence
from typing import Any, Protocol

import msgspec
from autobahn.twisted.websocket import WebSocketServerFactory
from twisted.internet.interfaces import IPushProducer
from twisted.logger import Logger, LogPublisher
from zope.interface import implementer

from uring.core.recipes.known_cluster import ADDRESSES_HEADER, HEADER
from uring.errors import BadRequest, UringError, error_class
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.websocket.session import Session
from uring.server.api.authentication import Authenticator, certificate_name
from uring.server.api.expected_cluster import handshake_headers
from uring.server.api.http.connection import ABORT_SECONDS
from uring.server.api.protected_mode import Authenticators
from uring.server.api.websocket.fast_frames import parse_text_frames, text_frames
from uring.server.api.websocket.large_replies import LargeReplies
from uring.utils.reactor.fair_share import FairShare, TurnTaking
from uring.utils.reactor.sockets import write_now
from uring.utils.reactor.websocket_protocol import ExtensibleProtocol

_log = Logger(namespace="uring.websocket")

SUBPROTOCOLS = ("uring.3", "uring.2")
"""The subprotocols for clients that multiplex all calls, watches and lease renewals over one
connection.

The node behaves the same for both.  By selecting "uring.3", it only advertises two features to the
client: idempotency stamps, and unsolicited pongs while it can't read the client's pings.
"""
FLUSHES_A_TURN = 500
"""The maximum number of connections whose replies are flushed in one reactor iteration.  Flushing
this many connections takes about 5 ms."""
TEXTS = 64
"""How many messages the fast path handles before checking whether to yield to other clients."""
PIECE_BYTES = 1024
"""How many bytes autobahn parses before the connection checks whether to yield to other clients.
About 150 ping frames fit in this many bytes."""
LARGE_BACKLOGS = 4
"""The limit on a client's queued large replies, as a multiple of the ``backlog_bytes`` limit.
Large replies get more room than small ones because they pile up even when the client reads quickly.
"""
PONG_SECONDS = 0.25
"""While the node is too busy to read a client's pings, it sends unsolicited pongs at this interval
to show that it is alive (RFC 6455, section 5.5.3)."""
GOING_AWAY = 1001
POLICY = 1008
"""WebSocket close codes (RFC 6455, section 7.4.1)."""
CLOSE_SECONDS = 2
"""How long to wait for the client's close frame.  The actual wait can be up to a second shorter,
because autobahn's timer is imprecise."""


@implementer(IPushProducer)
class SessionProtocol(TurnTaking, ExtensibleProtocol):  # type: ignore[misc]
    # Discard autobahn's log messages.  Clients could use them to flood the log, and they can
    # include headers that contain tokens.
    log = Logger(namespace="uring.websocket", observer=LogPublisher())
    factory: SessionFactory
    transport: Any
    authenticator: Authenticator
    session: Session | None = None
    _addresses: list[str] | None = None
    """The members' addresses that the client knows, or None if it has not asked for them."""
    _is_closing_frame = False
    _aborting: Any = None
    """The timer that aborts the connection if the client keeps it from closing cleanly."""
    _full = False
    _busy = False
    _allowance = 0
    """How many more bytes may be read from the client while the send buffer is full.  The allowance
    lets a client renew its leases even when it is behind on reading replies."""
    _ponged_at = float("-inf")
    _ponging: Any = None
    """The timer for the next unsolicited pong, set while the session is too busy to read."""

    def connectionMade(self) -> None:
        self.turns = self.factory.turns
        super().connectionMade()

    def onConnect(self, request: Any) -> tuple[str | None, dict[str, str]]:
        subprotocol = next((each for each in SUBPROTOCOLS if each in request.protocols), None)
        engine = self.factory.engine
        self.authenticator = self.factory.authenticators.for_connection(self.transport).select(
            request.headers.get("host", "").encode(), lambda name: name.decode() in request.headers
        )
        # Without a token, a client can open a WebSocket, but must learn nothing about the cluster.
        has_certificate = certificate_name(self.transport) is not None
        self.has_credentials = "authorization" in request.headers or has_certificate
        may_know = self.has_credentials or not self.authenticator.needs_token
        headers = handshake_headers(engine) if HEADER.lower() in request.headers else {}
        if may_know and ADDRESSES_HEADER.lower() in request.headers:
            self._addresses = list(engine.members().values())
            headers[ADDRESSES_HEADER] = ",".join(self._addresses)
        return subprotocol, headers if may_know else {}

    def report_addresses(self, addresses: list[str]) -> None:
        """Send the members' addresses, if the client has asked for them and they have changed."""
        if self.session is not None and self._addresses not in (None, addresses):
            self._addresses = addresses
            self._reply_all((msgspec.json.encode({"Addresses": {"members": addresses}}),))

    def onOpen(self) -> None:
        factory = self.factory
        peer = getattr(self.transport.getPeer(), "host", "")
        self._replies: list[bytes] = []
        self._held = 0
        self._flushing = False
        self._large = LargeReplies(
            factory.clock,
            lambda data: write_now(self.transport, data),
            lambda: self._full or self.state != self.STATE_OPEN,
            self._continue,
            lambda: self.dropConnection(abort=True),
        )
        self.session = Session(
            self._authenticate_handshake(peer),
            factory.limits,
            factory.version,
            lambda reply: self._reply_all((reply,)),
            self._set_busy,
            send_all=self._reply_all,
            send_now=self._reply_now,
            send_large=self._reply_large,
            has_large=lambda: bool(self._large.waiting),
            full=lambda: self._is_blocked,
            hang_up=self._hang_up,
            authenticate=lambda token: self.authenticator.authenticate(token, peer).guard,
            clock=factory.clock,
            is_multiplexed=self.websocket_protocol_in_use in SUBPROTOCOLS,
        )
        factory.open.add(self)
        # Replace the HTTP channel, which was the transport's producer before the upgrade.
        self.transport.unregisterProducer()
        self.transport.registerProducer(self, True)

    def _authenticate_handshake(self, peer: str) -> Guard:
        try:
            header = self.http_headers.get("authorization")
            return self.authenticator.authenticate_header(header, peer, self.transport).guard
        except UringError:  # The token was deleted during the handshake.
            return self.authenticator.anonymous.guard

    def sendHttpErrorResponse(
        self, code: int, reason: str, responseHeaders: list[tuple[str, str]] | None = None
    ) -> None:
        """Reject a handshake with a problem+json response."""
        kind = error_class(None, code) or BadRequest
        headers = [f"{name}: {value}".encode() for name, value in responseHeaders or ()]
        self.sendData(replies.last_response(kind(reason), *headers))

    def onMessage(self, payload: bytes, isBinary: bool) -> None:
        if self.session is None:
            return
        if isBinary:
            self.session.received_binary()
        else:
            self.session.received(payload)

    def onClose(self, wasClean: bool, code: int | None, reason: str | None) -> None:
        self.factory.open.discard(self)
        self._close_session()
        if self._aborting is not None and self._aborting.active():
            self._aborting.cancel()
        # autobahn leaves this timer running if the client disconnects without a close frame.
        if self.closeHandshakeTimeoutCall is not None:
            self.closeHandshakeTimeoutCall.cancel()
            self.closeHandshakeTimeoutCall = None

    def _close_session(self) -> None:
        self.connected = 0
        if self.session is not None:
            self.session.close()
            self.session = None
            self._replies.clear()
            self._large.close()
            self._stop_ponging()

    def onCloseFrame(self, code: Any, reasonRaw: bytes) -> bool | None:
        """Handle a close frame.

        If the frame is invalid, autobahn aborts the connection.  ``_is_closing_frame`` turns that
        abort into a clean close, so that our own close frame is still sent.
        """
        self._is_closing_frame = True
        try:
            result: bool | None = super().onCloseFrame(code, reasonRaw)
        finally:
            self._is_closing_frame = False
        return result

    def close_transport(self, abort: bool) -> None:
        self._close_session()
        self._aborting = self.factory.clock.callLater(ABORT_SECONDS, self.transport.abortConnection)
        super().close_transport(abort and not self._is_closing_frame)

    def onMessageBegin(self, isBinary: bool) -> None:
        super().onMessageBegin(isBinary)
        self._fragments = 0

    def onMessageFrameBegin(self, length: int) -> None:
        self._fragments += 1
        if self._fragments > self.factory.limits.fragments and not self.failedByMe:
            self.fail_connection(POLICY, "a message in too many fragments")
        super().onMessageFrameBegin(length)

    def dataReceived(self, data: bytes) -> None:
        """Process received data until this client's time slice is used up, and queue the rest."""
        if self._full:
            self._allowance -= len(data)
            self._regulate()
        self._take_turn(data)

    def _parse(self, data: bytes) -> bytes:
        """Handle complete text frames directly, and pass other frames to autobahn.

        Return the data that is still unparsed when this client's time slice ends.
        """
        session = self.session
        turns = self.turns
        position = 0
        if (
            session is not None
            and self.state == self.STATE_OPEN
            and not self.data
            and not self.inside_message
            and self.current_frame is None
        ):
            while True:
                position, texts = parse_text_frames(
                    data, self.factory.limits.message_bytes, position, TEXTS
                )
                if texts:
                    session.received(*texts)
                if self.session is None:
                    return b""
                if len(texts) < TEXTS:
                    break
                if turns.is_over:
                    return data[position:]
        while position < len(data):
            end = position + max(PIECE_BYTES, self._missing())
            self.parse_frames(data[position:end])
            position = end
            if turns.is_over:
                break
        if self._missing() and self.factory.clock.seconds() >= self._ponged_at + PONG_SECONDS:
            # A frame is only partly received.  On a slow link, the client's ping may be stuck
            # behind that frame, so send an unsolicited pong to keep the client from timing out.
            self._pong()
        return data[position:]

    def _missing(self) -> int:
        """Return how many payload bytes of a partially received frame are still to come."""
        if self.session is None or self.current_frame is None:
            return 0
        return self.current_frame.length - self.current_frame_masker.pointer()

    # -- out -------------------------------------------------------------------------------------

    @property
    def _is_blocked(self) -> bool:
        """Whether small replies must wait, for send buffer space or for a large reply to end."""
        return self._full or self._large.is_inside_message

    def _reply_large(self, large: Sequence[replies.LargeReply]) -> None:
        if self.session is None:
            return
        if self._large.size > LARGE_BACKLOGS * self.factory.limits.backlog_bytes:
            self._drop_slow_client()
        else:
            self._large.add(large)

    def _drop_slow_client(self) -> None:
        _log.warn("{peer} is not reading its replies; closing the connection", peer=self.peer)
        self.dropConnection(abort=True)

    def _reply_now(self, replies: Sequence[bytes]) -> None:
        """Send replies immediately if possible, or else queue them behind earlier ones."""
        if self._replies or self._is_blocked:
            self._reply_all(replies)
        elif self.session is not None and self.state == self.STATE_OPEN:
            write_now(self.transport, text_frames(replies))

    def _reply_all(self, replies: Sequence[bytes]) -> None:
        """Queue replies, so that all replies from one reactor iteration go out in one write."""
        if self.session is None:
            return
        self._replies.extend(replies)
        self._held += sum(map(len, replies))
        if self._is_blocked:
            if self._held > self.factory.limits.backlog_bytes:
                self._drop_slow_client()
            elif self._allowance > 0 and self._held > self.factory.limits.turn_bytes:
                self._allowance = 0
                self._regulate()
        elif self._held > self.factory.limits.turn_bytes:
            self._flush()
        elif not self._flushing:
            self._flushing = True
            self.factory.flush_later(self)

    def _flush(self) -> None:
        self._flushing = False
        if not self._replies or self._is_blocked or self.state != self.STATE_OPEN:
            return
        replies = self._replies
        self._replies = []
        self._held = 0
        write_now(self.transport, text_frames(replies))

    def pauseProducing(self) -> None:
        if not self._full and self.session is not None and self.session.is_multiplexed:
            self._allowance = 2 * self.factory.limits.message_bytes
        self._full = True
        self._regulate()

    def resumeProducing(self) -> None:
        self._full = False
        self._regulate()
        self._large.resume()
        self._continue()

    def _continue(self) -> None:
        """Send the replies that were blocked by a full send buffer or by a large reply."""
        self._flush()
        if self.session is not None and not self._is_blocked:
            self.session.resume()

    def stopProducing(self) -> None:
        """Do nothing, because onClose() is called next and cleans up."""

    def _hang_up(self, reason: str) -> None:
        self._flush()
        self.sendCloseFrame(POLICY, reason.encode()[:120])

    def _set_busy(self, busy: bool) -> None:
        self._busy = busy
        self._regulate()
        self._stop_ponging()
        if busy and self.session is not None and self.session.is_multiplexed:
            self._ponging = self.factory.clock.callLater(PONG_SECONDS, self._pong_while_busy)

    def _pong_while_busy(self) -> None:
        self._ponging = self.factory.clock.callLater(PONG_SECONDS, self._pong_while_busy)
        self._pong()

    def _stop_ponging(self) -> None:
        ponging, self._ponging = self._ponging, None
        if ponging is not None:
            ponging.cancel()

    def _pong(self) -> None:
        """Send an unsolicited pong, so that the client knows that a slow node is still alive."""
        self._ponged_at = self.factory.clock.seconds()
        if self.session is not None and self.session.is_multiplexed and not self._full:
            self.sendPong()

    def _regulate(self) -> None:
        if (self._full and self._allowance <= 0) or self._busy or self._is_queued:
            self.transport.pauseProducing()
        else:
            self.transport.resumeProducing()


class Flushable(Protocol):
    """A connection that buffers its replies and sends them in one write."""

    transport: Any

    def _flush(self) -> None: ...


class SessionFactory(WebSocketServerFactory):  # type: ignore[misc]
    protocol: Any = SessionProtocol
    noisy = False

    def __init__(
        self,
        authenticators: Authenticators,
        limits: Limits,
        clock: Any,
        version: str,
        turns: FairShare,
    ) -> None:
        super().__init__(server=f"uring/{version}", reactor=clock)
        self.authenticators = authenticators
        self.engine = authenticators.trusted.engine
        self.limits = limits
        self.clock = clock
        self.version = version
        self.turns = turns
        self.open: set[SessionProtocol] = set()
        self._with_replies: list[Flushable] = []
        self.engine.access.on_change.append(self._tokens_changed)
        self.engine.follow_members(self._members_changed)
        self.setProtocolOptions(
            versions=[13],
            webStatus=False,
            maxFramePayloadSize=limits.message_bytes,
            maxMessagePayloadSize=limits.message_bytes,
            autoPingInterval=limits.ping_seconds,
            autoPingTimeout=limits.ping_seconds,
            autoPingRestartOnAnyTraffic=True,
            openHandshakeTimeout=5,
            closeHandshakeTimeout=CLOSE_SECONDS,
            failByDrop=False,  # Send a close frame with the reason before dropping.
            tcpNoDelay=True,
            perMessageCompressionAccept=lambda offers: None,
            # UringRequest has already checked the Host and Origin headers.
            allowedOrigins=["*"],
            allowNullOrigin=True,
        )

    def flush_later(self, protocol: Flushable) -> None:
        """Schedule ``protocol``'s replies to be sent at the end of this reactor iteration."""
        if not self._with_replies:
            self.clock.callLater(0, self.flush)
        self._with_replies.append(protocol)

    def flush(self) -> None:
        """Send every client's queued replies.

        With thousands of clients, the work is spread over several reactor iterations so that it
        doesn't delay other requests.
        """
        protocols = self._with_replies
        self._with_replies = protocols[FLUSHES_A_TURN:]
        if self._with_replies:
            self.clock.callLater(0, self.flush)
        for protocol in protocols[:FLUSHES_A_TURN]:
            try:
                protocol._flush()
            # One failure must not keep the other clients from getting their replies.
            except Exception:
                _log.failure("failed to send replies")
                protocol.transport.abortConnection()

    def _tokens_changed(self) -> None:
        """Make clients connect again if their handshake had credentials that were not recognized.

        A joining node knows no tokens at first.  Its clients would otherwise stay anonymous.
        """
        for each in list(self.open):
            anonymous = each.authenticator.anonymous.guard
            if each.has_credentials and each.session and each.session.engine is anonymous:
                each.sendCloseFrame(GOING_AWAY, b"the tokens have changed; connect again")

    def _members_changed(self) -> None:
        addresses = list(self.engine.members().values())
        for each in list(self.open):
            each.report_addresses(addresses)

    def cluster_replaced(self) -> None:
        """Make the clients of a gateway connect again, so that they notice the new etcd cluster."""
        for protocol in list(self.open):
            protocol.dropConnection(abort=True)

    def close_all(self) -> None:
        """Send a close frame to every client, because the node is stopping."""
        for protocol in list(self.open):
            protocol._flush()
            protocol.sendCloseFrame(GOING_AWAY, b"the node is stopping")
