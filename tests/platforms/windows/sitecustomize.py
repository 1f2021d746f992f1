# ruff: noqa: A002, INP001
"""Makes Python look as on Windows, if this folder is in PYTHONPATH.

It removes the modules, functions and event loop methods that Windows lacks.  Sockets, paths and
files still behave as on the real system.
"""

import asyncio
import builtins
import os
import select
import selectors
import signal
import socket
import sys
import time
from types import ModuleType

MODULES = {"fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty"}
NAMES = {
    os: """O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK EX_USAGE WNOHANG chown fchmod fdatasync fork
        getegid geteuid getgid getloadavg getpgid getpgrp getuid killpg memfd_create pidfd_open
        posix_fadvise posix_spawn posix_spawnp pread pwrite register_at_fork sched_getaffinity
        setsid statvfs sysconf uname waitid""",
    select: "epoll kqueue poll",
    selectors: "EpollSelector KqueueSelector PollSelector",
    signal: """SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGTSTP SIGTTIN
        SIGTTOU SIGUSR1 SIGUSR2 SIGWINCH alarm pidfd_send_signal pthread_kill pthread_sigmask
        setitimer""",
    socket: "AF_UNIX MSG_DONTWAIT SO_REUSEPORT TCP_INFO TCP_USER_TIMEOUT",
    sys: "",
    time: "CLOCK_BOOTTIME CLOCK_MONOTONIC CLOCK_REALTIME clock_gettime tzset",
}
VALUES = {"os.name": "nt", "sys.platform": "win32"}


def view_of(module):
    missing = set(NAMES[module].split())

    def look_up(name):
        if name in missing:
            raise AttributeError(f"Windows has no {module.__name__}.{name}")
        return VALUES.get(f"{module.__name__}.{name}") or getattr(module, name)

    view = ModuleType(module.__name__)
    view.__getattr__ = look_up
    return view


VIEWS = {module.__name__: view_of(module) for module in NAMES}
real_import = builtins.__import__


def import_as_on_windows(name, globals=None, locals=None, fromlist=(), level=0):
    """Deceive only uring.  Other libraries would try to load Windows' own extension modules."""
    if (globals or {}).get("__name__", "").partition(".")[0] == "uring":
        if name in MODULES:
            raise ModuleNotFoundError(f"Windows has no {name}", name=name)
        if name in VIEWS:
            return VIEWS[name]
    return real_import(name, globals, locals, fromlist, level)


builtins.__import__ = import_as_on_windows
selectors.DefaultSelector = selectors.SelectSelector
# Like the proactor loop, inherit the versions that raise NotImplementedError.
for method in ("add_reader", "add_writer", "add_signal_handler", "create_unix_connection"):
    setattr(asyncio.SelectorEventLoop, method, getattr(asyncio.AbstractEventLoop, method))
