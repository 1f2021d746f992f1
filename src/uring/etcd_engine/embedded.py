"""The APIs for one client, which then needs nothing but an etcd cluster.

They run in the process of a client for Twisted.  The other clients start this module as a program;
see :mod:`uring.client.etcd_process`.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import sys
import tempfile
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.task import react

import uring
from uring.api.client_limits import Limits
from uring.api.site import make_site
from uring.client.etcd_process import STARTED
from uring.client.runtime.base import Runtime
from uring.client.runtime.twisted import TwistedRuntime
from uring.client.witness import WatchedLease, Witness
from uring.etcd_engine.address import parse
from uring.etcd_engine.engine import EtcdEngine
from uring.etcd_engine.keepers import TTL_MS, Keepers


class EmbeddedApi:
    """Serves one client at a Unix socket, in a directory that only its user can read."""

    def __init__(
        self, address: str, reactor: Any, ca: str | None, inherited: tuple[str, int] | None = None
    ) -> None:
        """``inherited`` has the path and the descriptor of a socket that listens already.

        Raises ValueError for a malformed address, and a file without certificates.
        """
        place = parse(address)
        self.engine = EtcdEngine.connect(place, reactor, ca)
        endpoints, runtime = self.engine.transport.in_order, TwistedRuntime(reactor)
        self.witness = Witness(runtime, endpoints, place.ca or ca, None, True, place.certificate)
        self._keepers = Keepers(self.engine, reactor)
        self._has_keepers = False
        self._watched: WatchedLease | None = None
        self._site = make_site(self.engine, Limits(), frozenset(), reactor, uring.__version__)
        self._directory: tempfile.TemporaryDirectory[str] | None = None
        if inherited is None:
            self._directory = tempfile.TemporaryDirectory(prefix="uring-")
            self._path = f"{self._directory.name}/api"
            self._port = reactor.listenUNIX(self._path, self._site, mode=0o600)
        else:
            self._path, descriptor = inherited
            os.set_blocking(descriptor, False)
            self._port = reactor.adoptStreamPort(descriptor, socket.AF_UNIX, self._site)
            os.close(descriptor)
        self._is_stopped = False
        self.engine.start()

    def socket_path(self) -> str:
        return self._path

    async def until_started(self) -> None:
        """Return at once: in this process, the API answers as soon as the reactor runs."""

    def make_witness(self, runtime: Runtime) -> Witness:
        return self.witness

    def start_keepers(self) -> None:
        """Take part in assigning partitions, as no node does it.

        The witness lets another process take over as soon as this one has ended.
        """
        if self._has_keepers:
            return
        self._has_keepers = True

        def granted(lease: int) -> None:
            if self._watched is not None:
                self._watched.release()
            about = {"lease": lease, "ttl": TTL_MS / 1000, "silent_for": None, "on_stuck": None}
            # The times are 0, because the witness must not renew the lease.
            self._watched = self.witness.watch(lambda: None, [0.0] * 3, **about)

        self._keepers.leadership.on_grant = granted
        self._keepers.start()

    async def stop(self) -> None:
        if self._is_stopped:
            return
        self._is_stopped = True
        self._site.close()
        await maybeDeferred(self._port.stopListening)
        if self._watched is not None:
            self._watched.release()
        if self._has_keepers:
            await self._keepers.stop()
        await self.engine.stop()
        await self.witness.close()
        if self._directory is not None:
            self._directory.cleanup()


async def _serve(reactor: Any, address: str, ca: str, path: str, descriptor: str) -> None:
    """Serve until the client closes the standard input, or has ended."""
    ended: Deferred[None] = Deferred()

    def read() -> None:
        if os.read(0, 4096):
            api.start_keepers()
        else:
            stop_reading()
            ended.callback(None)

    def ignore_signals() -> None:
        """A supervisor may send them to all processes of a service; the client must end first."""
        for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(each, signal.SIG_IGN)

    reactor.callLater(0, ignore_signals)  # after the reactor has installed its handlers
    try:
        api = EmbeddedApi(address, reactor, ca or None, (path, int(descriptor)))
        stop_reading = TwistedRuntime(reactor).add_reader(0, read)
        Path(path + STARTED).touch()
        await ended
        await api.stop()
    finally:
        shutil.rmtree(os.path.dirname(path), ignore_errors=True)


if __name__ == "__main__":
    react(_serve, sys.argv[1:])
