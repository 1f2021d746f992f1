"""The REST routes for cluster members, tokens and backups."""

from typing import Any

from attrs import define, field
from msgspec import UNSET, UnsetType
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer
from twisted.logger import Logger
from twisted.web.http import Request
from zope.interface import implementer

from uring.core.auth.tokens import UNKNOWN_ID
from uring.core.engine.interface import BackupSource
from uring.errors import NotFound, UringError
from uring.request_handlers.arguments import Arguments
from uring.request_handlers.auth.tokens import AddToken, AddTokenOverTls, GetTokens, RemoveToken
from uring.request_handlers.cluster import members
from uring.request_handlers.cluster.revision import RaiseRevision
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.decode import decode
from uring.server.api.authentication import certificate_name
from uring.server.api.rest.base_routes import Routes, as_json, body, shielded
from uring.server.api.rest.parameters import parse_id, parse_query
from uring.utils.reactor.sockets import set_buffer_size

BACKUP_BUFFER_BYTES = 4 << 20
"""Room for several pieces, so that the next one is read while the previous one is being sent."""

_log = Logger(namespace="uring.rest")


class MemberBody(Arguments, frozen=True):
    address: str | UnsetType = UNSET


class RemovalParameters(Arguments, frozen=True):
    force: bool = False


class TokenRemovalParameters(Arguments, frozen=True):
    disable_auth: bool = False


@implementer(IPushProducer)
@define(eq=False)
class BackupProducer:
    """Streams a backup to the client, at the pace at which the client reads it."""

    _request: Any
    _source: BackupSource
    _ended: bool = field(default=False, init=False)
    _paused: bool = field(default=False, init=False)
    _fetching: bool = field(default=False, init=False)
    _written: Deferred[bytes] = field(factory=Deferred, init=False)

    def start(self) -> Deferred[bytes]:
        """Start streaming.  The Deferred fires when the whole backup has been written."""
        self._source.on_abort = self._abort
        self._request.notifyFinish().addBoth(lambda result: self.stopProducing())
        set_buffer_size(self._request.channel.transport, BACKUP_BUFFER_BYTES)
        self._request.registerProducer(self, True)
        self.resumeProducing()
        return self._written

    def pauseProducing(self) -> None:
        self._paused = True

    def resumeProducing(self) -> None:
        """Fetch the next chunk, unless a fetch is already in progress."""
        self._paused = False
        while not (self._paused or self._fetching or self._ended):
            self._fetching = True
            self._source.next(self._piece)

    def stopProducing(self) -> None:
        if not self._ended:
            self._ended = True
            self._source.close()

    def _piece(self, piece: bytes | UringError) -> None:
        self._fetching = False
        if self._ended:
            return
        if isinstance(piece, UringError):
            _log.warn("backup download aborted: {reason}", reason=str(piece))
            self._abort()
        elif piece:
            self._request.write(piece)
            if not self._paused:
                self.resumeProducing()
        else:
            self._ended = True
            self._request.unregisterProducer()
            self._source.close()
            self._written.callback(b"")

    def _abort(self) -> None:
        """Abort the connection, so that the client knows that the backup is incomplete."""
        if not self._ended:
            self.stopProducing()
            self._request.channel.forceAbortClient()


@define(eq=False, slots=False)
class ClusterRoutes(Routes):
    app = Routes.app

    @app.route("/node/<member>", methods=["GET"])
    @app.route("/uring/<member>", methods=["GET"])
    async def member(self, request: Request, member: str) -> bytes:
        return await self.run(request, members.GetNode(parse_id(member)))

    @app.route("/node/<member>", methods=["POST"])
    @app.route("/uring/<member>", methods=["POST"])
    async def add_member(self, request: Any, member: str) -> bytes:
        given = decode(request.content.read() or b"{}", MemberBody)
        address = None if given.address is UNSET else given.address
        return await self.run(request, members.AddNode(parse_id(member), address))

    @app.route("/node/<member>", query=["force"], methods=["DELETE"])
    @app.route("/uring/<member>", query=["force"], methods=["DELETE"])
    async def remove_member(self, request: Request, member: str) -> bytes:
        force = parse_query(request.uri, RemovalParameters).force
        return await self.run(request, members.RemoveNode(parse_id(member), force))

    @app.route("/leader/<member>", methods=["POST"])
    async def transfer_leadership(self, request: Request, member: str) -> bytes:
        await self.outcome(request, members.TransferLeader(parse_id(member)))
        return as_json(request, 200, {"leader": int(member)})

    @app.route("/revision/raise", methods=["POST"])
    async def raise_revision(self, request: Request) -> bytes:
        return await self.run(request, RaiseRevision())

    @app.route("/tokens", methods=["POST"])
    async def add_token(self, request: Request) -> bytes:
        new = body(request, AddToken)
        shown = certificate_name(request.transport)
        return await self.run(request, new if shown is None else AddTokenOverTls(new, shown))

    @app.route("/tokens", methods=["GET"])
    async def list_tokens(self, request: Request) -> bytes:
        return await self.run(request, GetTokens())

    @app.route("/tokens/<token_id>", methods=["GET"])
    async def token(self, request: Request, token_id: str) -> bytes:
        _, found, _ = await self.outcome(request, GetTokens())
        for token in found:
            if token["id"] == token_id:
                return as_json(request, 200, token)
        raise NotFound(UNKNOWN_ID)

    @app.route("/tokens/<token_id>", query=["disable_auth"], methods=["DELETE"])
    async def remove_token(self, request: Request, token_id: str) -> bytes:
        disable_auth = parse_query(request.uri, TokenRemovalParameters).disable_auth
        return await self.run(request, RemoveToken(token_id, disable_auth))

    @app.route("/backup", methods=["GET"])
    async def backup(self, request: Request) -> bytes:
        # Catch up first, so that the backup includes every write acknowledged before this request.
        await shielded(self.engine.catch_up())
        source = self.engine.begin_backup()
        request.setHeader(b"Content-Type", replies.BYTES)
        request.setHeader(b"Content-Disposition", b'attachment; filename="uring.backup"')
        return await BackupProducer(request, source).start()
