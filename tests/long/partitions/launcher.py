"""Starts worker processes quickly, by forking a process that has imported everything."""

import gc
import json
import os
import signal
import sys
from importlib import import_module
from pkgutil import walk_packages
from typing import Any

from attrs import asdict
from twisted.internet.defer import Deferred
from twisted.internet.protocol import ProcessProtocol

import uring.client
from tests.long.partitions.worker import Options


class Launcher(ProcessProtocol):
    """The process that is forked.  Its end is the end of all workers."""

    def __init__(self, reactor: Any) -> None:
        self._starting: list[Deferred[int]] = []
        self.ended: Deferred[None] = Deferred()
        words = [sys.executable, "-m", "tests.long.partitions.launcher"]
        descriptors: Any = {0: "w", 1: "r", 2: 2}
        reactor.spawnProcess(self, words[0], words, env=os.environ, childFDs=descriptors)

    def start(self, options: Options) -> Deferred[int]:
        """Start a worker, and return its process ID."""
        started: Deferred[int] = Deferred()
        self._starting.append(started)
        self.transport.write(json.dumps(asdict(options)).encode() + b"\n")  # type: ignore[union-attr]
        return started

    def close(self) -> Deferred[None]:
        """End all workers."""
        self.transport.closeStdin()  # type: ignore[union-attr]
        return self.ended

    def outReceived(self, data: bytes) -> None:
        for line in data.splitlines():  # each is shorter than a pipe's atomic write
            self._starting.pop(0).callback(int(line))

    def processEnded(self, reason: Any) -> None:
        self.ended.callback(None)


def _import_client() -> None:
    """Import what the client loads only when it is needed, which would slow down each worker."""
    for module in walk_packages(uring.client.__path__, "uring.client."):
        import_module(module.name)
    assert "twisted.internet.reactor" not in sys.modules, "workers must not share a reactor"
    import_module("twisted.internet.epollreactor")
    gc.freeze()


def _serve() -> None:
    os.setpgid(0, 0)
    _import_client()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel removes ended workers
    for line in sys.stdin:
        options = Options(**json.loads(line))
        pid = os.fork()
        if not pid:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(2, 1)
            import_module(options.program).main(options)
            os._exit(0)
        os.write(1, b"%d\n" % pid)
    os.killpg(0, signal.SIGKILL)


if __name__ == "__main__":
    _serve()
