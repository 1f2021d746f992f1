# ruff: noqa: INP001
"""Imitates macOS in each Python process that has this folder on PYTHONPATH, and in its children.

Linux's own calls and /proc disappear, Twisted uses ``select``, only one loopback address can be
bound, F_FULLFSYNC exists, and the limit on open files behaves as on macOS.  The kernel and the file
systems remain those of Linux.
"""

import errno
import fcntl
import os
import resource
import select
import selectors  # noqa: F401 (it must find epoll, which stands in for kqueue)
import signal
import socket
import subprocess
import sys
import time
import traceback
from functools import wraps

FOLDER = os.path.dirname(os.path.abspath(__file__))
F_FULLFSYNC = 51
FILES_DEFAULT = 256
FILES_MAX = 10240
LINUX_PREFIXES = [
    (os, ("fdatasync", "posix_fa", "POSIX_FADV_", "copy_file_range", "splice", "pipe2")),
    (os, ("O_PATH", "O_TMPFILE", "O_NOATIME", "memfd_", "eventfd")),
    (os, ("getxattr", "setxattr", "listxattr", "removexattr")),
    (os, ("pidfd_", "P_PIDFD", "waitid", "sched_getaffinity", "sched_setaffinity", "setres")),
    (socket, ("TCP_KEEPIDLE", "TCP_USER_TIMEOUT", "TCP_INFO", "TCP_QUICKACK", "TCP_CORK")),
    (socket, ("SO_PEERCRED", "SOCK_NONBLOCK", "SOCK_CLOEXEC", "MSG_MORE")),
    (signal, ("pidfd_", "sigwaitinfo", "sigtimedwait", "SIGRT", "SIGPWR")),
    (select, ("epoll", "POLLRDHUP")),
    (time, ("CLOCK_BOOTTIME", "pthread_getcpuclockid")),
    (resource, ("prlimit", "RUSAGE_THREAD")),
    (fcntl, ("F_SETPIPE_SZ", "F_GETPIPE_SZ")),
]


def around(owner, *names):
    """Replace functions with the decorated one, which gets the original as its first argument."""

    def replace(name, wrapper):
        original = getattr(owner, name)
        new = wraps(original)(lambda *args, **kwargs: wrapper(original, *args, **kwargs))
        setattr(owner, name, new)
        for group in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
            if original in group:
                group.add(new)

    return lambda wrapper: [replace(name, wrapper) for name in names]


class System(type(sys)):
    # The interpreter would skip a property, once it has specialized a frequent lookup.
    def __getattribute__(self, name):
        """Libraries get the truth, because their native parts were built for Linux."""
        actual = super().__getattribute__(name)
        if name != "platform" or actual != "linux":
            return actual
        asker = sys._getframe(1).f_globals.get("__name__", "")
        is_deceived = asker.partition(".")[0] == "uring" or asker == "twisted.python.runtime"
        return "darwin" if is_deceived else actual


def refuse_procfs(path):
    if isinstance(path, str | os.PathLike) and f"{path}/".startswith("/proc/"):
        callers = (frame.f_globals.get("__package__") for frame, _ in traceback.walk_stack(None))
        if "psutil" in callers:  # it was built for Linux, and has other ways on macOS
            return
        raise OSError(errno.ENOENT, "No such file or directory", path)


def audit(event, arguments):
    if event in {"open", "os.scandir", "os.listdir"}:
        refuse_procfs(arguments[0])
    elif event == "socket.bind" and arguments[0].family == socket.AF_INET:
        host = str(arguments[1][0])
        if host.startswith("127.") and host != "127.0.0.1":
            raise OSError(errno.EADDRNOTAVAIL, "Can't assign requested address")


@around(os, "stat", "readlink")
def look_up(original, path, **options):
    refuse_procfs(path)
    return original(path, **options)


@around(fcntl, "fcntl")
def control(original, file, command, *rest):
    return os.fsync(file) if command == F_FULLFSYNC else original(file, command, *rest)


@around(resource, "setrlimit")
def set_limit(original, kind, limits):
    if kind == resource.RLIMIT_NOFILE and not 0 <= limits[0] <= FILES_MAX:
        raise ValueError("current limit exceeds maximum limit")
    original(kind, limits)


def for_child(environment):
    """Keep the imitation for a child whose parent has replaced PYTHONPATH."""
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in environment.items()}
    paths = filter(None, [*variables.get("PYTHONPATH", "").split(os.pathsep), FOLDER])
    return variables | {"PYTHONPATH": os.pathsep.join(dict.fromkeys(paths))}


@around(subprocess.Popen, "__init__")
def start(original, *arguments, env=None, **options):
    original(*arguments, env=None if env is None else for_child(env), **options)


@around(os, "execvpe", "posix_spawn", "posix_spawnp")
def execute(original, path, words, environment, **options):
    return original(path, words, for_child(environment), **options)


socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
for module, prefixes in LINUX_PREFIXES:
    for name in [each for each in vars(module) if each.startswith(prefixes)]:
        delattr(module, name)
        if name in getattr(module, "__all__", ()):
            module.__all__.remove(name)
fcntl.F_FULLFSYNC = F_FULLFSYNC
sys.__class__ = System
sys.addaudithook(audit)
soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
if "TEST_IMITATES_MACOS" not in os.environ:  # a child inherits a limit that its parent has raised
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(soft, FILES_DEFAULT), hard))
os.environ.update(for_child(os.environ), TEST_IMITATES_MACOS="1")
