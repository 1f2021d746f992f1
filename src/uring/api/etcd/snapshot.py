"""The call Snapshot of etcd's service Maintenance: a backup in uring's own format."""

from __future__ import annotations

from contextlib import suppress

from attrs import define, field
from twisted.internet.defer import Deferred

from uring.api.etcd.errors import translate
from uring.api.etcd.headers import header
from uring.api.etcd.streams import Stream
from uring.engine.interface import BackupSource, Engine
from uring.errors import Unavailable, UringError
from uring.etcd_protocol.messages import Empty, SnapshotResponse


@define(eq=False)
class SnapshotStream:
    """Sends a backup while the client reads it."""

    engine: Engine
    stream: Stream
    _source: BackupSource | None = field(default=None, init=False)
    _is_fetching: bool = field(default=False, init=False)
    _is_closed: bool = field(default=False, init=False)

    def received(self, request: Empty) -> None:
        Deferred.fromCoroutine(self._begin())

    async def _begin(self) -> None:
        try:
            # With a quorum, the backup contains everything that was acknowledged.
            with suppress(Unavailable):
                await self.engine.catch_up()
            if not self._is_closed:
                self._source = self.engine.begin_backup(stale=True)
                self._source.on_abort = self._abort
                self.resumed()
        except Exception as error:
            self.stream.end(translate(error))

    def resumed(self) -> None:
        while not (self._source is None or self._is_fetching or self.stream.full):
            self._is_fetching = True
            self._source.next(self._on_piece)

    def _on_piece(self, piece: bytes | UringError) -> None:
        self._is_fetching = False
        if self._source is None:
            return
        if isinstance(piece, bytes) and piece:
            self.stream.send(SnapshotResponse(header(self.engine), blob=piece))
            self.resumed()
            return
        self.closed()
        self.stream.end(translate(piece) if isinstance(piece, UringError) else None)

    def _abort(self) -> None:
        self._on_piece(Unavailable("the client has read nothing for too long"))

    def closed(self) -> None:
        self._is_closed = True
        source, self._source = self._source, None
        if source is not None:
            source.close()
