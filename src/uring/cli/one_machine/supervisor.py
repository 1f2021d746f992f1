"""Starts the node and then the command, and stops the node after the command's last process."""

import os
import signal
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from subprocess import Popen

import click

from uring.cli.child_guard import Guard
from uring.cli.command_under_lock import GRACE_SECONDS, start_guarded
from uring.cli.exit_codes import BY_SIGNAL, FAILED, Stop, code_of_process
from uring.cli.one_machine import signals
from uring.cli.one_machine.command import Command, adopt_orphans
from uring.cli.one_machine.earlier_nodes import (
    describe_creation,
    other_nodes,
    record_start,
    start_directories,
    switch_advice,
)
from uring.cli.one_machine.empty_start import EmptyStart
from uring.cli.one_machine.folder import NodeFolder
from uring.cli.one_machine.node import SupervisedNode, listen
from uring.cli.one_machine.placement import placement_warnings
from uring.cli.processes import children
from uring.cli.progress import warn
from uring.client.configuration import ONE_MACHINE_VARIABLE
from uring.client.local_cluster import (
    ANNOUNCEMENT,
    FOLDER_VARIABLE,
    SERVICE_FOLDER,
    Access,
    LocalCluster,
    announced,
    current_directory,
    named_folder,
    published,
    shared_directory_warning,
)
from uring.utils.inputs.escaping import printable

_BUSY_SECONDS = 0.02
_IDLE_SECONDS = 0.5
"""A signal that arrives just before a wait does not interrupt it, so no wait is longer."""
_CREDENTIALS = ("URING_TOKEN", "URING_TOKEN_FILE", "URING_CERT", "URING_KEY")
_PASS_SOCKETS = ("/bin/sh", "-c", 'LISTEN_PID=$$; unset LISTEN_PIDFDID; exec "$@"', "sh")
"""A server uses systemd's sockets only if LISTEN_PID names it, which Popen cannot arrange."""


class Supervisor:
    """Takes over this process's signals and children.

    :param folder: The node's folder, if the user has named it.
    :param allow_empty: Whether to create a cluster even if the service's data may be elsewhere.
    """

    def __init__(self, folder: Path | None, allow_empty: bool) -> None:
        self._named = folder
        self._allow_empty = allow_empty
        self._spelled = (folder or Path(SERVICE_FOLDER)).absolute()
        # A deployment can change the links on the way while the node is running.
        self._folder = NodeFolder(Path(os.path.realpath(self._spelled)))
        self._directory = current_directory()
        self._alias = Path(*start_directories()[-1:], folder or SERVICE_FOLDER)
        self._signals: SimpleQueue[int] = SimpleQueue()
        self._resources = ExitStack()
        is_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
        self._ignored = {signal.SIGHUP} if is_nohup else set()
        for each in (*signals.forwarded(), signal.SIGCHLD):
            signal.signal(each, lambda number, frame: self._signals.put(number))
        adopt_orphans()

    def run(self, words: Sequence[str], port: int | None) -> int:
        """Return the command's exit code.  Raises Stop if it or the node cannot start."""
        with self._resources:
            node = self._start_node(words, port)
            command = self._start_command(words, node)
            while command.running():
                is_steady = node.is_ready and command.is_steady
                number = self._next_signal(_IDLE_SECONDS if is_steady else _BUSY_SECONDS)
                if number not in (0, signal.SIGCHLD):
                    command.forward_soon(number)
                _reap(node.process, command.process)
                node.check()
                command.check()
                if node.has_failed:
                    command.terminate("stopping the command, because it has no node")
        if node.has_failed:
            raise Stop(FAILED, "the node cannot be restarted; see the errors above")
        return code_of_process(command.process.returncode)

    def _start_node(self, words: Sequence[str], port: int | None) -> SupervisedNode:
        keep = self._resources.enter_context
        try:
            self._check_choice(words, port)
            lock = keep(self._folder.opened())
            listener = keep(listen(port))
            if self._folder.is_new:
                for line in describe_creation(self._folder):
                    _say(line)
        except ValueError as error:
            raise Stop(FAILED, str(error)) from None
        except OSError as error:
            raise Stop(FAILED, self._folder.explain(error)) from None
        for warning in placement_warnings(self._folder.path):
            warn(warning)
        self._record()
        node = keep(closing(SupervisedNode(self._folder, lock, listener, self._alias)))
        while not node.is_ready:
            self._exit_on_signal(_BUSY_SECONDS)
            _reap(node.process)
            node.check()
            if node.has_failed:
                raise Stop(FAILED, "the node cannot start, so the command was not run")
        self._announce(node.address)
        return node

    def _check_choice(self, words: Sequence[str], port: int | None) -> None:
        folder = self._folder
        if folder.is_new:
            arguments = [*([] if port is None else [f"--port={port}"]), "--", *words]
            if not self._allow_empty:
                EmptyStart(folder, self._named, arguments).check()
            return
        directories = [self._directory] if self._named is None and self._directory else []
        for other in other_nodes(folder, directories)[:1]:
            warn(
                f"a service of this directory has its data in {other}, but this one uses "
                f"{folder.path}; to use the other one, {switch_advice(other)}"
            )

    def _record(self) -> None:
        try:
            record_start(self._folder, self._named or Path(SERVICE_FOLDER))
        except OSError as error:
            if named_folder() is None:
                warn(f"while this node is stopped, programs here may use another one: {error}")

    def _announce(self, address: str) -> None:
        keep = self._resources.enter_context
        path = self._folder.path
        access = Access(token_file=str(self._folder.token_file))
        cluster = LocalCluster((address,), str(path), *access, self._directory)
        with suppress(OSError):  # needed only where the service's record cannot be written
            keep(announced([address], self._spelled, access, self._directory))
        try:
            keep(published(path / ANNOUNCEMENT, cluster))
        except OSError as error:
            warn(f"other programs and commands may not find this node: {error}")
        if named_folder() is None and (warning := shared_directory_warning(self._directory)):
            warn(warning)
        _say(f"one node for this machine only, at http://{address}/, with data in {path}")
        _say(f"the dashboard's token is in {access.token_file}")

    def _start_command(self, words: Sequence[str], node: SupervisedNode) -> Command:
        environment = self._environment(node.address)
        if environment.get("LISTEN_PID") == str(os.getpid()):
            words = (*_PASS_SOCKETS, *words)
        with signals.blocked():
            guard = self._resources.enter_context(Guard(GRACE_SECONDS))
        unrelated = set(children(os.getpid()))
        self._exit_on_signal(0)
        process = start_guarded(words, environment, guard, ignored=self._ignored)
        # The probe starts last, so that it cannot receive a signal which the command has missed.
        probe = self._resources.enter_context(closing(signals.SignalProbe()))
        unrelated.add(probe.process.pid)
        return Command(process, probe, guard.add, lambda pid: pid in {*unrelated, node.process.pid})

    def _environment(self, address: str) -> dict[str, str]:
        environment = dict(os.environ)
        for name in _CREDENTIALS:
            if environment.pop(name, None):
                warn(f"{name} is ignored, because the command gets this node's token")
        if FOLDER_VARIABLE in environment:  # it may be relative, or outranked by --data-dir
            environment[FOLDER_VARIABLE] = str(self._folder.path)
        return environment | {
            "URING_ENDPOINTS": address,
            "URING_TOKEN_FILE": str(self._folder.token_file),
            ONE_MACHINE_VARIABLE: address,
        }

    def _exit_on_signal(self, seconds: float) -> None:
        """Wait for signals while there is no command yet that could decide about them."""
        while number := self._next_signal(seconds):
            if number in signals.STOPPING - self._ignored:
                raise Stop(BY_SIGNAL + number)

    def _next_signal(self, seconds: float) -> int:
        """Return the signal's number, or 0 after ``seconds``."""
        with suppress(Empty):
            return self._signals.get(timeout=seconds)
        return 0


def _say(text: str) -> None:
    click.echo(printable(f"uring: {text}"), err=True)


def _reap(*known: Popen[bytes]) -> None:
    """Reap all children that have exited, including adopted ones."""
    with suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
            for each in known:
                if each.pid == pid and each.returncode is None:
                    each.returncode = os.waitstatus_to_exitcode(status)
