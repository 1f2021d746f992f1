"""Forks the programs that tests start most often, from a server that has done their imports.

``subprocess`` and Twisted still create the pipes, and the fork becomes a child of this process.  So
tests and uring's own launchers signal it and wait for it as usual, which multiprocessing's fork
server would not allow.  Adopting a process needs Linux; elsewhere, every start is real.

A fork has its server's hash seed, and shows its server's command line and variables in /proc.  A
test that depends on those, or that is about startup, needs :func:`tests.selection.real_starts`.

``python -m tests.runner.forking MODULE ...`` runs a program, and forks those that it starts.
"""

import ctypes
import inspect
import json
import os
import runpy
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager
from functools import cache

from twisted.internet.process import Process
from twisted.trial import _dist

from contrib import sandbox
from tests.runner import fork_server
from tests.runner.preloads import PRELOADS
from tests.support import leftovers

_PR_SET_CHILD_SUBREAPER = 36
_STARTUP_VARIABLES = ("LANG", "LC_", "LD_", "MALLOC_", "PYTHON", "TMPDIR", "TZ")
"""The prefixes of the variables that a process reads only once."""
_PLAIN_OPTIONS = {
    "executable": None,
    "preexec_fn": None,
    "close_fds": True,
    "pass_fds": (),
    "shell": False,
    "uid": None,
    "gid": None,
    "gids": None,
    "umask": -1,
    "process_group": -1,
}
_PIPE_ENDS = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")

_execute_child = subprocess.Popen._execute_child
_signature = inspect.signature(_execute_child)
_fork_and_execute = Process._fork
_lock = threading.Lock()
_pid = os.getpid()


@contextmanager
def forked_starts():
    """Fork the programs in ``PRELOADS`` during the block."""
    previous = subprocess.Popen._execute_child, Process._fork
    if sys.platform == "linux":
        subprocess.Popen._execute_child = _start_for_subprocess
        Process._fork = _start_for_twisted
    try:
        yield
    finally:
        subprocess.Popen._execute_child, Process._fork = previous


def _start_for_subprocess(popen, *arguments):
    given = _signature.bind(popen, *arguments).arguments
    if all(given[name] == value for name, value in _PLAIN_OPTIONS.items()):
        ends = given["p2cread"], given["c2pwrite"], given["errwrite"]
        streams = [number if end == -1 else end for number, end in enumerate(ends)]
        popen.pid = _fork(
            given["args"], given["env"], given["cwd"], streams, given["start_new_session"]
        )
    if popen.pid is None:
        _execute_child(popen, *arguments)
    else:
        popen._child_created = True
        popen._close_pipe_fds(*(given[name] for name in _PIPE_ENDS))


def _start_for_twisted(process, path, uid, gid, executable, command, environment, fdmap):
    if (uid, gid, executable, sorted(fdmap)) == (None, None, sys.executable, [0, 1, 2]):
        process.pid = _fork(command, environment, path, [fdmap[number] for number in range(3)])
    if process.pid is None:
        _fork_and_execute(process, path, uid, gid, executable, command, environment, fdmap=fdmap)


def _preloads_for(command):
    match command:
        case (
            [python, "-m", program, *_]
            | [python, "-P", "-m", program, *_]
            | [python, "-P", program, *_]
        ):
            if str(python) == sys.executable:
                return PRELOADS.get(program)
    return None


def _fork(command, environment, directory, streams, has_own_session=False):
    """Return the ID of the forked process, or None if the command needs a real start."""
    preloads = _preloads_for(command)
    if preloads is None or os.getpid() != _pid or any(map(os.isatty, streams)):
        return None
    given = os.environ if environment is None else environment
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    request = {
        "command": [os.fsdecode(word) for word in command],
        "environment": variables,
        "directory": os.path.abspath(directory or "."),
        "has_own_session": has_own_session,
        "path": [],
    }
    at_startup = {name: it for name, it in variables.items() if name.startswith(_STARTUP_VARIABLES)}
    path = at_startup.get("PYTHONPATH", "").split(os.pathsep)
    # A path that only repeats the usual folders leads to the same modules, and needs no new server.
    if _usual_folders().issuperset(path):
        del at_startup["PYTHONPATH"]
        request["path"] = path
    with _lock:
        return _server(preloads, frozenset(at_startup.items())).fork(request, streams)


@cache
def _usual_folders():
    """Return Python's default path, and the folder that trial's workers add to theirs."""
    command = [sys.executable, "-E", "-P", "-c", "import sys; print(*sys.path, sep='\\n')"]
    return {*subprocess.check_output(command, text=True).splitlines(), *_dist.__path__}


class _Server:
    def __init__(self, preloads, variables):
        self._connection, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, fork_server.__file__, str(theirs.fileno()), *preloads],
                env=dict(variables) | leftovers.marker(),
                pass_fds=[theirs.fileno()],
                # Forks inherit Python's stream objects, and those of pipes suit files, too.
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )
        leftovers.share(self._process.pid)
        if not self._connection.recv(16):
            raise RuntimeError(f"the fork server has failed:\n{self._process.communicate()[1]}")

    def fork(self, request, streams):
        reader, writer = os.pipe()
        with _adopting_orphans(), open(reader, "rb") as reply:
            with open(writer, "wb"):
                message = json.dumps(request).encode()
                socket.send_fds(self._connection, [message], [*streams, writer])
            if pid := reply.read():
                return int(pid)
        raise OSError(f"cannot fork {request['command']} in {request['directory']}")


_server = cache(_Server)


@contextmanager
def _adopting_orphans():
    """Adopt orphans only during the block, because nothing here would reap those of the tests."""
    prctl = ctypes.CDLL(None).prctl
    prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    try:
        yield
    finally:
        prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(0))


if __name__ == "__main__":
    del sys.argv[0]
    run_inside = sandbox.run_inside  # the program may start itself again, in namespaces
    sandbox.run_inside = lambda module, arguments: run_inside(__spec__.name, [module, *arguments])
    with forked_starts():
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
