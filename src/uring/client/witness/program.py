"""The witness program, which monitors a worker process and revokes its leases when it dies.

The witness runs either alongside the worker or, under ``uring run``, as the worker's parent.
Workers talk to it through ``launcher.py``.  It must start quickly and stay small, so it imports
only small standard library modules, and loads TLS support only if the nodes use TLS.

For each lease, the worker keeps a channel to the witness open, and shares a few monotonic-clock
deadlines with it in memory.  The worker normally renews the lease itself.  The witness steps in
only if the worker is late, for example because its event loop is blocked.
"""

import json
import mmap
import os
import select
import signal
import socket
import sys
import time
from contextlib import suppress
from functools import cache, partial
from itertools import cycle
from queue import Empty, SimpleQueue
from threading import Event, Thread

TYPE_CHECKING = False  # importing ``typing`` would take longer than all other imports together
if TYPE_CHECKING:
    from typing import Any

VARIABLE = "URING_WITNESS"
"""The environment variable that tells a worker which socket leads to its parent, the witness.  The
format is DESCRIPTOR:INODE.
"""
BY_WORKER, BY_WITNESS, KILL_AT = range(3)
"""The positions of three deadlines in the shared memory.

BY_WORKER is when the lease expires according to the worker's last renewal, and BY_WITNESS is the
same for the witness's last renewal.  KILL_AT is when to kill the worker.  A value of 0 means that
there is no deadline.
"""
TIMES_BYTES = 3 * 8
MEMBERS_BYTES = 4000
"""The rest of the shared memory has words: the cluster's digest, and the learned endpoints."""
MARGIN = 0.1
"""The fraction of the TTL kept in reserve, to allow for clock drift and for stopping the work."""
WAKE = b"w"
"""The message that tells the other process (witness or worker) to recheck the deadlines."""
RELEASED = b"r"
"""The message that tells the witness process to stop watching a lease."""
_LATE = 0.4
"""The witness renews a lease once less than this fraction of its TTL remains.

A healthy worker renews earlier, when 0.57 of the TTL remains.
"""
REVOKE_SECONDS = 20.0
"""How long the witness keeps trying to revoke a dead worker's lease before letting it expire.

Trying for the whole TTL could take days, and ``uring run`` would not exit in the meantime.
"""
_RETRY_SECONDS = 0.05
_DELAY_SECONDS = 0.25
"""How long to wait for a response before also trying the next address (RFC 8305)."""
_ANSWER_SECONDS = 5.0
_ABOUT_BYTES_MAX = 1 << 16
_FINAL = (200, 204, 404)
_UNAUTHORIZED = 401
_POLL_SECONDS_MAX = 3600.0
"""The longest timeout passed to poll(), which rejects timeouts of more than 24 days."""
_SECURE = "https://"
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434
"""The Linux system call numbers, which are the same on all architectures."""
_FILE = os.path.abspath(__file__)
_PACKAGES = os.path.normpath(os.path.join(_FILE, "../../../.."))
_PASSED_ON = {
    getattr(signal, name)
    for name in ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2", "SIGWINCH")
    if hasattr(signal, name)  # Windows lacks some signals, but still imports this module
}


def seconds() -> float:
    """Return the monotonic time, from the same clock as ``utils/runtime/base.py``."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def interpreter_arguments() -> list[str]:
    """Return the Python arguments that run this program, even from a zip archive."""
    if os.path.isfile(_FILE):
        return ["-I", "-S", _FILE]
    start = "runpy.run_module('uring.client.witness.program', run_name='__main__')"
    return ["-I", "-S", "-c", f"import runpy, sys; sys.path.append({_PACKAGES!a}); {start}"]


def open_pidfd(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits, or raise OSError."""
    return os.pidfd_open(pid) if hasattr(os, "pidfd_open") else _system_call(_PIDFD_OPEN, pid, 0)


def signal_pidfd(pidfd: int, number: int) -> None:
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _system_call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def _system_call(*arguments: int) -> int:
    """Make a Linux system call through ctypes.

    Python builds that target old systems, such as those from conda and uv, lack the pidfd
    functions.
    """
    if sys.platform != "linux":
        raise OSError("this is not Linux")
    try:
        import ctypes
    except ImportError as error:
        raise OSError(f"this Python has neither os.pidfd_open nor ctypes: {error}") from None
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def is_from_terminal(number: int, child: int) -> bool:
    """Return whether the signal is a Ctrl-C that the terminal has also sent to the child."""
    with suppress(ProcessLookupError):  # Ctrl-C may already have killed the child
        if os.getpgid(child) != os.getpgrp():
            return False
    with suppress(OSError), open("/dev/tty", "rb") as terminal:  # OSError: there is no terminal
        return number == signal.SIGINT and os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return False


def receive(channel: socket.socket) -> bytes:
    """Return the pending messages on ``channel``, or ``b""`` if the other side has closed it."""
    try:
        return channel.recv(4096)
    except ConnectionResetError:  # the peer closed the channel with messages still unread
        return b""


class LeaseWatcher(Thread):
    """A thread that monitors a worker process on behalf of one of its leases."""

    def __init__(
        self, order: dict[str, Any], channel: int, memory: int, process: int, *pipes: int
    ) -> None:
        """Set up the thread with the settings in ``order``, which come from ``Witness.watch``.

        ``process`` is the worker's pidfd, and ``pipes`` hang up when its descendants have exited.
        The thread takes ownership of all file descriptors, and closes them.
        """
        super().__init__(daemon=False)  # keep the witness running until all leases are handled
        self.lease: int = order["lease"]
        self.ttl: float = order["ttl"]
        self.silent_for: float = order["silent_for"] or float("inf")
        self.kills_stuck: bool = order["on_stuck"] == "kill"
        self.endpoints: list[str] = order["endpoints"]
        self._etcd = _etcd_lease(self.lease, order) if order.get("etcd") else None
        self._headers: dict[str, str] = order["headers"]
        self._token_file: str | None = order.get("token_file")
        self._pid: int = order["pid"]
        self._tls_files = order["ca"], order["certificate"]
        if _SECURE in "".join(self.endpoints):
            _tls_context(*self._tls_files)  # preload, so that an urgent request is not delayed
        self._channel = socket.socket(fileno=channel)
        self._memory = memoryview(mmap.mmap(memory, 0))
        self._times = self._memory[:TIMES_BYTES].cast("d")
        os.close(memory)
        self._process = process
        self._pipes = pipes
        self._renewal = Thread()
        self._delay = min(_DELAY_SECONDS, self.ttl / 12)

    def run(self) -> None:
        try:
            if self._wait_for_end():
                self._ask("DELETE", min(self.ttl, REVOKE_SECONDS))
        finally:
            for descriptor in self._process, *self._pipes:
                os.close(descriptor)
            self._channel.close()

    def _wait_for_end(self) -> bool:
        """Monitor the worker.  Return True if it died, or False if the lease must not be revoked.

        The worker counts as dead only once its process has exited, and its channel and pipes have
        closed.  Those alone prove nothing, because some programs close all file descriptors.  An
        exit alone is not enough either, because children may continue the work, and they keep the
        pipes open.  If only some of these events happen, the lease is left to expire.

        Also returns False when the worker releases the lease.
        """
        poll = select.poll()
        worker = {self._channel.fileno(), self._process}
        alive = {*worker, *self._pipes}
        for descriptor in alive:
            poll.register(descriptor, select.POLLIN)
        give_up_at = float("inf")
        while alive:
            wait = self._next_check() if worker <= alive else give_up_at - seconds()
            if wait <= 0:
                return False
            for descriptor, _ in poll.poll(min(wait, _POLL_SECONDS_MAX) * 1000 + 1):
                if descriptor == self._channel.fileno():
                    received = receive(self._channel)
                    if RELEASED in received:
                        return False
                    if received:
                        continue
                poll.unregister(descriptor)
                alive.remove(descriptor)
            if worker <= alive:
                self._check()
            else:
                give_up_at = min(give_up_at, seconds() + self.ttl)
        return True

    def _next_check(self) -> float:
        """Return the number of seconds until :meth:`_check` should next be called."""
        now = seconds()
        valid_until = self._valid_until()
        kill_at = self._kill_at()
        times = [float("inf")]
        if valid_until:
            times.append(max(valid_until - _LATE * self.ttl, now + self.ttl / 12))
        if valid_until > now:
            times.append(valid_until)
        if kill_at:
            times.append(max(kill_at, now + _RETRY_SECONDS))
        return min(times) - now

    def _check(self) -> None:
        now = seconds()
        valid_until = self._valid_until()
        kill_at = self._kill_at()
        if kill_at and now >= kill_at:
            with suppress(ProcessLookupError):
                signal_pidfd(self._process, signal.SIGKILL)
        elif valid_until and now >= valid_until:
            # The lease has run out, so wake the worker.  Its own timers may be late if the wall
            # clock was set back.
            with suppress(OSError):
                self._channel.send(WAKE, socket.MSG_DONTWAIT)
        elif (
            valid_until
            and valid_until - now < _LATE * self.ttl
            and not self._renewal.is_alive()
            and self._is_busy(now)
        ):
            # Renew in another thread, so that a slow request cannot delay killing the worker.
            self._renewal = Thread(target=self._renew, args=(now,), daemon=True)
            self._renewal.start()

    def _valid_until(self) -> float:
        """Return the time until which the lease is surely valid, or 0 if the worker gave it up."""
        return self._times[BY_WORKER] and max(self._times[BY_WORKER], self._times[BY_WITNESS])

    def _kill_at(self) -> float:
        """Return the time at which to kill the worker, or 0 for never.

        A worker that is paused or blocked cannot stop its own work.  With ``on_stuck="kill"``, it
        is therefore killed just before its lease can expire.
        """
        if self._times[KILL_AT] or not self.kills_stuck:
            return self._times[KILL_AT]
        return self._valid_until() and self._valid_until() + self.ttl * MARGIN / 2

    def _is_busy(self, now: float) -> bool:
        """Return whether a worker that missed a renewal is merely busy, and so should be helped.

        Returns False if the worker is paused, or has not renewed for more than ``silent_for``
        seconds.
        """
        renewed_at = self._times[BY_WORKER] - self.ttl * (1 - MARGIN)
        if now - renewed_at > self.silent_for:
            return False
        try:
            with open(f"/proc/{self._pid}/stat", "rb") as file:
                state = file.read().rpartition(b") ")[2][:1]
        except OSError:  # the process has just exited, or there is no /proc
            return True
        return state not in b"Tt"  # T and t mean stopped by a signal or a debugger

    def _renew(self, now: float) -> None:
        if self._ask("POST", min(_LATE * self.ttl, _ANSWER_SECONDS)) == 200:
            self._times[BY_WITNESS] = now + self.ttl * (1 - MARGIN)

    def _ask(self, method: str, limit: float) -> int:
        """Renew (POST) or revoke (DELETE) the lease, and return the HTTP status.

        Returns 0 if no conclusive response arrives within ``limit`` seconds.  Duplicate requests
        are harmless, so the next endpoint is tried as soon as the previous endpoint fails or is
        slow.  Each request runs in a thread, because DNS lookups have no timeout.

        The other members are asked after each round, all at once, so that an unreachable one
        delays nothing.
        """
        answers: SimpleQueue[tuple[str, int]] = SimpleQueue()
        endpoints = self.endpoints
        deadline = seconds() + limit
        is_over = Event()
        threads: dict[str, Thread] = {}

        def start(endpoint: str) -> None:
            if endpoint not in threads or not threads[endpoint].is_alive():
                threads[endpoint] = _start(self._ask_at, method, endpoint, answers, is_over)

        try:
            for endpoint in cycle(endpoints):
                start(endpoint)
                with suppress(Empty):
                    answered, status = answers.get(timeout=self._delay)
                    if status in _FINAL:
                        self.endpoints = sorted(endpoints, key=lambda each: each != answered)
                        return status
                if seconds() >= deadline:
                    break
                if endpoint == endpoints[-1]:
                    for member in self._members()[1:]:
                        if member not in endpoints:
                            start(member)
                    time.sleep(_RETRY_SECONDS)
            return 0
        finally:
            is_over.set()

    def _members(self) -> list[str]:
        return bytes(self._memory[TIMES_BYTES:]).decode(errors="replace").split()

    def _ask_at(
        self, method: str, endpoint: str, answers: SimpleQueue[tuple[str, int]], is_over: Event
    ) -> None:
        """Try each IP address of ``endpoint``, starting the next when one fails or is slow."""

        def ask(address: Any) -> None:
            status = self._request(method, endpoint, address)
            if status in _FINAL:
                is_over.set()
                answers.put((endpoint, status))

        host, _, port = endpoint.removeprefix(_SECURE).rpartition(":")
        threads: list[Thread] = []
        with suppress(OSError, UnicodeError):
            for address in socket.getaddrinfo(host.strip("[]"), port, 0, socket.SOCK_STREAM):
                if not is_over.is_set():
                    threads.append(_start(ask, address))
                    threads[-1].join(self._delay)
        # Wait only if all requests are still pending.  If any has failed, return now, so that the
        # caller can retry this endpoint soon.
        if all(each.is_alive() for each in threads):
            for each in threads:
                each.join()
        if endpoint in self.endpoints:  # its failure lets the next endpoint start early
            answers.put((endpoint, 0))

    def _request(self, method: str, endpoint: str, address: Any) -> int:
        """Send the request to one ``getaddrinfo`` result.  Return the status, or 0 on failure."""
        name = endpoint.removeprefix(_SECURE)
        connect = partial(self._connect, endpoint, address)
        headers = "".join(f"{field}: {value}\r\n" for field, value in self._headers.items())
        request = (
            f"{method} /lease/{self.lease} HTTP/1.1\r\nHost: {name}\r\n{headers}"
            "Content-Length: 0\r\nConnection: close\r\n\r\n"
        )
        try:
            if self._etcd is not None:
                return int(self._etcd.ask(method, connect, name))
            if endpoint not in self.endpoints and not self._is_member(connect, name):
                return 0
            with connect() as connection, connection.makefile("rb") as answer:
                connection.sendall(request.encode())
                status = int(answer.readline(100).split()[1])
            if status == _UNAUTHORIZED and self._token_file:
                self._headers = self._headers | _authorization(self._token_file)
            return status
        except OSError, ValueError, IndexError:
            return 0

    def _is_member(self, connect: Any, name: str) -> bool:
        """Ask a learned address without credentials, as ``transport/members.py`` explains."""
        with connect() as connection, connection.makefile("rb") as answer:
            connection.sendall(f"GET / HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
            found = json.loads(answer.read(_ABOUT_BYTES_MAX).partition(b"\r\n\r\n")[2])
        if not isinstance(found, dict) or found.get("has_leader") is not True:
            return False
        return bool(found.get("cluster_digest") == self._members()[0])

    def _connect(self, endpoint: str, address: Any) -> socket.socket:
        with socket.socket(address[0]) as plain:
            plain.settimeout(min(max(self.ttl / 6, _DELAY_SECONDS), _ANSWER_SECONDS))
            plain.connect(address[4])
            if not endpoint.startswith(_SECURE):
                return plain.dup()
            host = endpoint.removeprefix(_SECURE).rpartition(":")[0].strip("[]").rstrip(".")
            context = _tls_context(*self._tls_files)
            context.set_alpn_protocols(["http/1.1" if self._etcd is None else "h2"])
            return context.wrap_socket(plain, server_hostname=host)  # type: ignore[no-any-return]


def _start(function: Any, *arguments: object) -> Thread:
    thread = Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _etcd_lease(lease: int, order: dict[str, Any]) -> Any:
    _find_package()
    from uring.client.witness.etcd import EtcdLease

    return EtcdLease(lease, order["etcd"], order.get("cluster"))


def _authorization(file: str) -> dict[str, str]:
    """Return the header for the token that ``file`` has now, or raise ValueError."""
    _find_package()
    from uring.utils.inputs.token_files import read_token

    token = read_token(file, file)
    return {"Authorization": f"Bearer {token}"} if token.isprintable() else {}


def _tls_context(ca: str | None, certificate: list[str] | None) -> Any:
    """Return a TLS context like the worker's, reloading the files if they have changed."""
    return _tls_contexts(ca, tuple(certificate) if certificate else None).current()


@cache
def _tls_contexts(ca: str | None, certificate: Any) -> Any:
    _find_package()
    from uring.utils.runtime.tls_contexts import renewable_context

    return renewable_context(ca, certificate)


def _find_package() -> None:
    """Make ``uring`` importable.  The witness starts without site-packages on its path."""
    if _PACKAGES not in sys.path:
        sys.path.append(_PACKAGES)


def serve(control: socket.socket) -> None:
    """Start a LeaseWatcher for each lease sent on ``control``, until all worker processes exit."""
    # The socket is non-blocking if the worker has set a default socket timeout, as Celery beat
    # does.
    control.setblocking(True)
    while True:
        order, descriptors, _, _ = socket.recv_fds(control, 2**18, 4)
        if not order:
            return
        LeaseWatcher(json.loads(order), *descriptors).start()


def run(command: list[str]) -> int:
    """Run the worker's command, and return its exit code as a shell would report it.

    This process may be PID 1 in a container, so it forwards signals and reaps orphaned processes.
    """
    own, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    other.set_inheritable(True)
    place = f"{other.fileno()}:{os.fstat(other.fileno()).st_ino}"
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _PASSED_ON)
    worker = os.posix_spawnp(
        command[0],
        command,
        {**os.environ, VARIABLE: place},
        setsigmask=mask,
        setsigdef=(signal.SIGPIPE,),  # restore the default action, because Python ignores SIGPIPE
    )
    other.close()

    def pass_on(number: int, frame: object) -> None:
        if not is_from_terminal(number, worker):
            os.kill(worker, number)

    for each in _PASSED_ON:
        signal.signal(each, pass_on)
    # Start the thread while the signals are still blocked, so that it and its own threads inherit
    # that mask.  A signal delivered to one of those threads would not interrupt os.wait(), and so
    # would not be forwarded.
    serving = Thread(target=serve, args=(own,), daemon=True)
    serving.start()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    ended, status = os.wait()
    while ended != worker:
        ended, status = os.wait()
    for each in _PASSED_ON:
        signal.signal(each, signal.SIG_DFL)
    own.shutdown(socket.SHUT_RD)
    serving.join()  # the worker may have registered a lease just before it exited
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    if sys.argv[1:]:
        sys.exit(run(sys.argv[1:]))  # Python then waits for the LeaseWatcher threads
    for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        # A supervisor may signal all of a service's processes, but the witness must exit last.
        signal.signal(each, signal.SIG_IGN)
    serve(socket.socket(fileno=0))
