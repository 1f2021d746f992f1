"""Status notifications for systemd.  See sd_notify(3)."""

import os
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from twisted.application.service import Service
from twisted.internet.task import LoopingCall


class SystemdNotifier(Service):
    """Notifies systemd when the node is ready or stopping, and sends watchdog keep-alives."""

    def __init__(self, clock: Any, status: str, environ: Mapping[str, str] = os.environ) -> None:
        """``status`` is shown by ``systemctl status``."""
        self._environ = environ
        self._status = status
        self.period = self._period()
        self._keep_alives = LoopingCall(self._notify, "WATCHDOG=1")
        self._keep_alives.clock = clock

    def startService(self) -> None:
        """Report that the node is ready, and start sending watchdog keep-alives."""
        super().startService()
        self._notify(f"READY=1\nSTATUS={self._status}")
        if self.period is not None:
            self._keep_alives.start(self.period)

    def stopService(self) -> None:
        super().stopService()
        self._notify("STOPPING=1")
        if self._keep_alives.running:
            self._keep_alives.stop()

    def _period(self) -> float | None:
        """Return the keep-alive interval in seconds, or None if systemd's watchdog is disabled.

        The interval is half of the watchdog timeout.  See sd_watchdog_enabled(3).
        """
        microseconds = self._environ.get("WATCHDOG_USEC", "")
        process = self._environ.get("WATCHDOG_PID", str(os.getpid()))
        if not microseconds.isdecimal() or not int(microseconds) or process != str(os.getpid()):
            return None
        return int(microseconds) / 2_000_000

    def _notify(self, state: str) -> None:
        path = self._environ.get("NOTIFY_SOCKET", "")
        if not path.startswith(("/", "@")):
            return
        address = "\0" + path[1:] if path.startswith("@") else path
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.setblocking(False)  # Never block the reactor on systemd.
            channel.connect(address)
            channel.send(state.encode())
