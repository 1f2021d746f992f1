"""Finds the process that listens on a port or holds a file lock.

Only processes that the current user may inspect can be identified.
"""

import os
import socket
from ipaddress import ip_address
from pathlib import Path

from attrs import frozen

from uring.utils.inputs.escaping import one_line

SHOWN_MAX = 120
"""The length to which a command line is truncated in messages."""


@frozen
class Process:
    """A local process.  If ``pid`` is 0, this user may not inspect it."""

    pid: int
    command: str = ""
    is_stopped: bool = False
    """Whether the process is suspended by a signal or a debugger."""

    @property
    def is_node(self) -> bool:
        """Whether the command line looks like that of a uring node."""
        return "uring" in self.command

    @property
    def name(self) -> str:
        if not self.pid:
            return "a process of another user (ask as root which one)"
        state = ", stopped" if self.is_stopped else ""
        return f"process {self.pid} ({self.command[:SHOWN_MAX] or '?'}{state})"


def find_listener(host: str, port: int) -> Process | None:
    """Return the process that accepts connections to ``host`` at ``port``."""
    import psutil  # slow to import, and most importers need only Process

    try:
        sockets = psutil.net_connections("tcp")
    except psutil.Error, OSError:  # macOS tells only root
        return None
    for found in sockets:
        bound = found.laddr if found.status == psutil.CONN_LISTEN else ()
        if bound and bound.port == port and _serves(bound.ip, host):
            return _inspect(found.pid)
    return None


def lock_holder(path: Path) -> Process | None:
    """Return the process that holds a lock on the file at ``path``.  Only Linux lists locks."""
    try:
        found = path.stat()
        locks = Path("/proc/locks").read_text().splitlines()
    except OSError:
        return None
    file = f"{os.major(found.st_dev):02x}:{os.minor(found.st_dev):02x}:{found.st_ino}"
    for fields in map(str.split, locks):
        if "->" not in fields and len(fields) > 5 and fields[5] == file:
            return _inspect(int(fields[4]))
    return None


def _inspect(pid: int | None) -> Process:
    import psutil

    if pid is None or pid < 1:
        return Process(0)
    try:
        process = psutil.Process(pid)
        is_stopped = process.status() in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)
        return Process(pid, one_line(" ".join(process.cmdline())), is_stopped)
    except psutil.Error:
        return Process(0)


def is_here(host: str) -> bool:
    """Return whether ``host`` is an address of this machine, without doing a DNS lookup."""
    if host in ("localhost", socket.gethostname()):
        return True
    try:
        family = socket.AF_INET if ip_address(host).version == 4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError, ValueError:
        return False
    return True


def _serves(address: str, host: str) -> bool:
    """Return whether a socket bound to ``address`` accepts connections to ``host``."""
    found = ip_address(address)
    if found.is_unspecified:
        return True
    mapped = getattr(found, "ipv4_mapped", None)
    try:
        return ip_address("127.0.0.1" if host == "localhost" else host) in (found, mapped)
    except ValueError:
        return host == socket.gethostname()
