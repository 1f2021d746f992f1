"""Uses the installed client, without the parts of Python that another platform lacks.

python program.py linux|darwin|win32 HOST:PORT WAIT_SECONDS
"""

import asyncio
import importlib.util
import socket
import sys

_LINUX_ONLY = {
    "os": "memfd_create pidfd_open eventfd pipe2 sched_getaffinity O_PATH O_TMPFILE MFD_CLOEXEC",
    "select": "epoll",
    "selectors": "EpollSelector",
    "signal": "pidfd_send_signal",
    "socket": "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK SOCK_CLOEXEC SOCK_NONBLOCK SO_PEERCRED",
    "time": "CLOCK_BOOTTIME",
}
_POSIX_ONLY = {
    "os": "fork register_at_fork getuid geteuid setsid killpg uname posix_spawn WNOHANG O_CLOEXEC",
    "select": "poll",
    "selectors": "PollSelector",
    "signal": "SIGKILL SIGHUP SIGUSR1 SIGCHLD SIGPIPE SIGALRM pthread_sigmask setitimer",
    "socket": "AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL send_fds recv_fds SCM_RIGHTS",
    "time": "clock_gettime CLOCK_MONOTONIC",
    "mmap": "MAP_SHARED PROT_READ",
}
_POSIX_MODULES = ("fcntl", "grp", "pwd", "resource", "termios")
# These would look for the real modules of the platform.
_STANDARD_MODULES = "concurrent.futures.thread logging random ssl tempfile urllib.request zoneinfo"


def _remove(names):
    for module, attributes in names.items():
        for attribute in attributes.split():
            vars(importlib.import_module(module)).pop(attribute, None)


def _no_signal_handlers(*arguments):
    raise NotImplementedError


def _tcp_pair():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return socket.create_connection(server.getsockname()), server.accept()[0]


def imitate(platform):
    for name in _STANDARD_MODULES.split():
        importlib.import_module(name)
    asyncio.new_event_loop().close()  # the first one chooses the platform's kind of loop
    if platform != "linux":
        _remove(_LINUX_ONLY)
        selectors = sys.modules["selectors"]
        selectors.DefaultSelector = selectors.SelectSelector
    if platform == "win32":
        _remove(_POSIX_ONLY)
        sys.modules.update(dict.fromkeys(_POSIX_MODULES))
        socket.socketpair = _tcp_pair
        asyncio.SelectorEventLoop.add_signal_handler = _no_signal_handlers
    sys.platform = platform


def use_blocking(endpoint):
    from uring.client import LockTimeout
    from uring.client.sync import Client

    with Client(endpoint) as client:
        client.put("k", "v")
        assert client.get("k") == "v"
        assert client.status()["role"] == "Leader"
        with client.lock("l", witness=True) as lock:
            assert lock.token
            try:
                client.lock("l", wait=0).acquire()
            except LockTimeout:
                pass
            else:
                raise AssertionError("two holders")
    try:
        Client("etcd://127.0.0.1:1").get("k")
    except Exception as error:
        assert "install" in str(error), error
    else:
        raise AssertionError("etcd:// needs the whole project")


class Pieces(dict):
    def dump(self, vnode):
        yield self[vnode]

    def load(self, vnode, piece):
        self[vnode] = piece

    def drop(self, vnode):
        self.pop(vnode, None)

    def has_data(self, vnode):
        return vnode in self


def use_ring(endpoint):
    from uring.client.sync import Client

    first = Pieces({0: b"zero", 1: b"one"})
    second = Pieces()
    with Client(endpoint) as client:
        ring = client.ring(sys.platform)
        ring.create(2, hold=False)
        with (
            ring.join(first, worker="a", directory=None) as leaving,
            ring.join(second, worker="b", directory=None),
        ):
            assert leaving.leave(60)
    assert second == {0: b"zero", 1: b"one"}, second


async def use_asyncio(endpoint, wait_seconds):
    from uring.client.asyncio import Client

    has_begun = asyncio.Event()

    async def work(part):
        has_begun.set()
        await asyncio.Event().wait()

    async with Client(endpoint) as client:
        async with client.lock("l") as lock:
            await lock.put("k", "w")
        assert await client.get("k") == "w"
        worker = asyncio.ensure_future(client.partitions("jobs", count=1).run(work))
        await asyncio.wait_for(has_begun.wait(), wait_seconds)
        worker.cancel()
        await asyncio.wait([worker])


if __name__ == "__main__":
    assert importlib.util.find_spec("twisted") is None
    imitate(sys.argv[1])
    use_blocking(sys.argv[2])
    use_ring(sys.argv[2])
    asyncio.run(use_asyncio(sys.argv[2], float(sys.argv[3])))
    print("done")
