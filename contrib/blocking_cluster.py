"""The launcher of ``uring up`` for blocking programs, such as benchmarks and long tests.

    with BlockingCluster(directory, free_ports(3)) as cluster:
        cluster.nodes[0].kill()
        cluster.nodes[0].start()

The launcher runs in a reactor of its own, in a thread.  The nodes end with this process.
"""

import threading
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Self

from twisted.internet.defer import maybeDeferred
from twisted.internet.pollreactor import PollReactor
from twisted.internet.process import Process
from twisted.internet.protocol import ProcessProtocol
from twisted.internet.task import LoopingCall
from twisted.internet.threads import blockingCallFromThread

from contrib.cluster import Cluster, Node
from uring.cli.local_cluster.server import UringServer

REAP_SECONDS = 0.05
THREAD_NAME = "launcher"


class _LauncherProcess(Process):
    """A child process that only the launcher's thread reaps.

    Twisted has one registry for the children of all reactors.  On SIGCHLD, the global reactor
    would reap this process in the main thread, while the launcher is doing the same.
    """

    def reapProcess(self) -> None:
        if threading.current_thread().name == THREAD_NAME:
            super().reapProcess()


class _LauncherReactor(PollReactor):
    """A reactor that can run beside the global one."""

    _registerAsIOThread = False

    def spawnProcess(
        self,
        protocol: ProcessProtocol,
        executable: str,
        args: Sequence[str],
        env: Mapping[str, str],
        path: str,
    ) -> Process:
        return _LauncherProcess(self, executable, args, env, path, protocol)


@cache
def _reactor() -> Any:
    reactor = _LauncherReactor()
    options = {"installSignalHandlers": False}
    threading.Thread(target=reactor.run, kwargs=options, name=THREAD_NAME, daemon=True).start()
    return reactor


def _call(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a function or a coroutine function in the reactor, and return its result."""
    return blockingCallFromThread(_reactor(), maybeDeferred, function, *arguments)


class BlockingNode:
    """One node.  ``server`` has its settings, which can be changed before a start."""

    def __init__(self, server: UringServer) -> None:
        self.server = server

    @property
    def pid(self) -> int | None:
        """The ID of its process; None unless it runs."""
        return self.server.pid()

    def start(self) -> None:
        _call(self.server.start)

    def kill(self) -> None:
        """End the node by SIGKILL, and wait until it is gone."""
        _call(self.server.die)


class BlockingCluster:
    """Nodes at ``ports``, with the IDs 1, 2, ...  ``options`` are added to each command line."""

    def __init__(self, directory: Path, ports: Sequence[int], options: Sequence[str] = ()) -> None:
        nodes = [Node(port, number, number == 1) for number, port in enumerate(ports, 1)]
        self._cluster = Cluster(nodes, directory, options=options, reactor=_reactor())
        self.nodes = [BlockingNode(server) for server in self._cluster.servers]
        # Only the main thread could handle SIGCHLD.
        self._reaper = LoopingCall(self._reap)
        self._reaper.clock = _reactor()

    @property
    def endpoints(self) -> list[str]:
        return [node.server.address for node in self.nodes]

    def start(self) -> None:
        """Start all nodes, and wait until they are members, and know a leader."""
        _reactor().callFromThread(self._reaper.start, REAP_SECONDS)
        _call(self._cluster.start)
        _call(self._cluster.join)

    def add_node(self, port: int) -> BlockingNode:
        """Return another node, which is neither started nor a member yet."""
        number, directory = len(self.nodes) + 1, self._cluster.directory
        server = UringServer(
            number,
            port,
            peers=self.endpoints,
            data_dir=directory / f"raft-leveldb-{number}",
            log_file=directory / f"node-{number}.log",
            options=self.nodes[0].server.options,
            reactor=_reactor(),
        )
        self._cluster.servers.append(server)
        self.nodes.append(BlockingNode(server))
        return self.nodes[-1]

    def stop(self) -> None:
        """Kill all nodes."""
        for node in self.nodes:
            node.kill()
        _call(self._cluster.stop)
        if self._reaper.running:
            _call(self._reaper.stop)

    def _reap(self) -> None:
        for node in self.nodes:
            if node.pid is not None:
                node.server.transport.reapProcess()

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *raised: object) -> None:
        self.stop()
