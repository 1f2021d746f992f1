"""Process-wide concerns of a standalone service: signals, memory tuning and exiting."""

import gc
import os
import signal
import sys
from contextlib import suppress
from functools import partial
from typing import Any

from twisted.application.service import IService
from twisted.internet.defer import Deferred
from twisted.internet.error import ReactorNotRunning
from twisted.logger import globalLogPublisher

from uring.raft_node.requests.queries import allow_short_switch_interval
from uring.raft_node.store.failures import DirectoryError, StoreFailed
from uring.server import log_format, memory_release
from uring.server.api_service import ApiService
from uring.server.log_observers import UnhandledErrors
from uring.server.monotonic_clock import use_monotonic_time
from uring.server.options import Options, Settings
from uring.server.service import NodeService
from uring.server.systemd import SystemdNotifier
from uring.server.twistd.launch import Launch
from uring.server.watchdog import Watchdog, exit_after
from uring.utils.system.open_files import raise_limit

__all__ = ["Options", "makeService"]

STOP_SECONDS = 3.0
"""The shutdown timeout.  If shutdown hangs, the process is forced to exit this long after SIGTERM.
The node recovers its data on the next start."""
GC_THRESHOLDS = (20_000, 50, 100)
"""The thresholds for gc.set_threshold(), raised so that the garbage collector runs rarely.  A busy
node holds thousands of objects for commands that are in flight.  With the default threshold of 700,
the collector would scan those objects repeatedly without freeing any."""


def makeService(options: Options) -> IService:
    """Return a node service that owns the process.  Called by ``twist`` and ``twistd``.

    The service replaces the reactor's clock, the log format and signal handlers, and exits the
    process after a fatal error.  To run a node without these side effects, use
    :class:`uring.server.embedded.EmbeddedNode`.
    """
    from twisted.internet import reactor

    configure_process(reactor)
    log_format.install(json=options.settings.json_logs)
    create = NodeProcess if options.settings.engine is None else _etcd_process
    service = create(options.settings, reactor)
    service.launch.install()
    return service


def configure_process(reactor: Any) -> None:
    """Tune the allocator, the interpreter and the reactor for a node."""
    memory_release.configure_malloc()
    use_monotonic_time(reactor)
    log_format.disable_contexts()
    allow_short_switch_interval()
    gc.set_threshold(*GC_THRESHOLDS)


def _etcd_process(settings: Settings, reactor: Any) -> Process:
    # Imported here so that a regular node doesn't spend memory on the etcd client.
    from uring.server.etcd_service import EtcdService

    class EtcdProcess(Process, EtcdService):
        """The standalone service for ``--engine``."""

    return EtcdProcess(settings, reactor)


class Process(ApiService):
    """A mixin for a service that owns its process."""

    log_namespace = ""

    def __init__(self, settings: Settings, reactor: Any) -> None:
        super().__init__(settings, reactor)
        self._unhandled = UnhandledErrors(partial(reactor.callFromThread, self.fail_stop))
        self._has_stopped = False
        self.launch = Launch(reactor, settings.node_id, self._is_settled)

    def startService(self) -> None:
        """Start the service.  On failure, exit with a one-line message that says what to do."""
        raise_limit()
        globalLogPublisher.addObserver(self._unhandled)
        try:
            super().startService()
        except StoreFailed as problem:
            raise SystemExit(f"uring: {self.settings.data_dir}: {problem}") from None
        except (DirectoryError, ValueError) as problem:
            raise SystemExit(f"uring: {problem}") from None
        self.reactor.addSystemEventTrigger("before", "shutdown", self._limit_stop)
        self.reactor.callWhenRunning(memory_release.freeze)
        self.reactor.callWhenRunning(self._handle_signals)

    def _create(self) -> None:
        super()._create()
        releaser = memory_release.MemoryReleaser(
            self.reactor,
            memory_release.release,
            drop_caches=self.release_caches,
            allocated=sys.getallocatedblocks,
        )
        self._add_timer(memory_release.CHECK_SECONDS, releaser.check)
        self.addService(Watchdog(self.reactor, self._on_hang, progress=self._progress))
        status = f"node {self.settings.node_id} serves at {self._address}"
        self.addService(SystemdNotifier(self.reactor, status))

    def _handle_signals(self) -> None:
        """Install signal handlers: SIGTERM exits with code 0, and SIGHUP reloads files."""
        call = self.reactor.callFromThread
        signal.signal(signal.SIGTERM, lambda *arguments: call(self._stop_reactor))
        # If there is nothing to reload, SIGHUP keeps its default action, so that closing
        # the terminal kills the process.  Under systemd, SIGHUP is always handled, because
        # `systemctl reload` sends it and must never kill the node.
        if self.security.has_files or self.launch.is_detached or "NOTIFY_SOCKET" in os.environ:
            signal.signal(signal.SIGHUP, lambda *arguments: call(self._reload))

    def _reload(self) -> None:
        self.launch.reopen_log()
        self.log.info("received SIGHUP; the node continues")
        self.reload_certificates()

    def _is_settled(self) -> bool:
        """Return False while an answer from a peer could still end the start."""
        return True

    def _limit_stop(self) -> None:
        """Force an exit after :data:`STOP_SECONDS`, unless the node has already stopped."""
        if not self._has_stopped:
            exit_after(STOP_SECONDS, 1)

    def stopService(self) -> Deferred[None]:
        globalLogPublisher.removeObserver(self._unhandled)
        return super().stopService().addCallback(self._stopped)

    def _stopped(self, result: None) -> None:
        self._has_stopped = True

    def _stop_reactor(self) -> None:
        with suppress(ReactorNotRunning):  # The reactor may already be stopping.
            self.reactor.stop()

    def fail_stop(self, reason: str) -> None:
        """Stop the node after a fatal error, and exit with code 1."""
        self.log.critical("uring stops: {reason}", reason=reason)
        self.launch.fail(reason)
        self.reactor.addSystemEventTrigger("after", "shutdown", os._exit, 1)
        self._stop_reactor()
        exit_after(STOP_SECONDS, 1)

    def _progress(self) -> int:
        """Return a counter that the watchdog uses to tell a long operation from a hang.

        Subclasses increase the counter while useful work blocks the reactor.
        """
        return 0

    def _on_hang(self, reason: str) -> None:
        """Exit the process.  Called from the watchdog thread when the reactor hangs."""
        exit_after(1.0, 1)  # Schedule the exit first, in case logging hangs too.
        self.log.critical("uring stops: {reason}", reason=reason)
        self.launch.fail(reason)
        os._exit(1)


class NodeProcess(Process, NodeService):
    """A node that runs as a standalone process."""

    def _is_settled(self) -> bool:
        return self._bootstrap is None or not self._bootstrap.is_waiting

    def _progress(self) -> int:
        return self.node.context.state_machine.work.steps
