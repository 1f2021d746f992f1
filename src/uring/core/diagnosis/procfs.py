"""Uses /proc to find the process that listens on a port or holds a file lock.

Only processes that the current user may inspect can be identified.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from glob import iglob
from ipaddress import ip_address
from pathlib import Path

from attrs import define, frozen

LISTEN = "0A"
"""The state of a listening socket in /proc/net/tcp."""
SHOWN_MAX = 120
"""The length to which a command line is truncated in messages."""


@frozen
class Process:
    """A local process.  If ``pid`` is 0, only the user that owns it is known."""

    pid: int
    command: str = ""
    state: str = ""
    uid: int | None = None

    @property
    def is_stopped(self) -> bool:
        """Whether the process is suspended by a signal or a debugger."""
        return self.state in ("T", "t")

    @property
    def is_node(self) -> bool:
        """Whether the command line looks like that of a uring node."""
        return "uring" in self.command

    @property
    def name(self) -> str:
        if not self.pid:
            return f"a process of user {self.uid} (ask as root which one)"
        state = ", stopped" if self.is_stopped else ""
        return f"process {self.pid} ({self.command[:SHOWN_MAX] or '?'}{state})"


@define
class Machine:
    proc: Path = Path("/proc")

    def listener(self, host: str, port: int) -> Process | None:
        """Return the process that accepts connections to ``host`` at ``port``."""
        for name in ("tcp", "tcp6"):
            for fields in _table(self.proc / "net" / name)[1:]:
                address, _, number = fields[1].rpartition(":")
                if fields[3] == LISTEN and int(number, 16) == port and _serves(address, host):
                    return self._owner(fields[9]) or Process(0, uid=int(fields[7]))
        return None

    def lock_holder(self, path: Path) -> Process | None:
        """Return the process that holds a lock on the file at ``path``."""
        try:
            found = path.stat()
        except OSError:
            return None
        device = f"{os.major(found.st_dev):02x}:{os.minor(found.st_dev):02x}:{found.st_ino}"
        for fields in _table(self.proc / "locks"):
            if "->" not in fields and len(fields) > 5 and fields[5] == device:
                return self.process(int(fields[4])) or Process(0, uid=found.st_uid)
        return None

    def process(self, pid: int) -> Process | None:
        """Return the process ``pid``, or None if it does not exist or this user cannot see it."""
        directory = self.proc / str(pid)
        try:
            words = (directory / "cmdline").read_bytes().split(b"\0")
            # The state follows the process name, which is in parentheses and may itself contain
            # spaces and parentheses.
            state = (directory / "stat").read_text().rpartition(") ")[2][:1]
        except OSError:
            return None
        command = b" ".join(words).decode("utf-8", "replace").strip()
        return Process(pid, "".join(each if each.isprintable() else "?" for each in command), state)

    def _owner(self, inode: str) -> Process | None:
        """Return the process that has the socket with this inode open."""
        # iglob() silently skips the directories of other users, which we cannot read.
        for handle in iglob(f"{self.proc}/[0-9]*/fd/*"):
            with suppress(OSError):
                if os.readlink(handle) == f"socket:[{inode}]":
                    return self.process(int(Path(handle).parts[-3]))
        return None


def _table(path: Path) -> list[list[str]]:
    try:
        return [line.split() for line in path.read_text().splitlines()]
    except OSError:
        return []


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
    """Return whether a socket bound to ``address`` accepts connections to ``host``.

    ``address`` is in the hexadecimal format of /proc/net/tcp.
    """
    groups = [address[start : start + 8] for start in range(0, len(address), 8)]
    # /proc prints each group of four bytes as an integer in the machine's byte order.
    found = ip_address(b"".join(int(group, 16).to_bytes(4, "little") for group in groups))
    if found.is_unspecified:
        return True
    mapped = getattr(found, "ipv4_mapped", None)
    try:
        return ip_address("127.0.0.1" if host == "localhost" else host) in (found, mapped)
    except ValueError:
        return host == socket.gethostname()
