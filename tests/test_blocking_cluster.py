"""The reactor of a blocking cluster and the global reactor do not interfere with each other."""

import os
import signal
import threading
from contextlib import contextmanager
from pathlib import Path

from twisted.internet.process import reapAllProcesses
from twisted.internet.threads import blockingCallFromThread
from twisted.python.threadable import isInIOThread
from twisted.trial.unittest import SynchronousTestCase

from contrib.blocking_cluster import BlockingCluster, _reactor
from contrib.cluster import free_ports
from tests.platforms.features import needs
from tests.support.waiting import WAIT_SECONDS, wait_until


@contextmanager
def launcher_paused():
    barrier = threading.Barrier(2, timeout=WAIT_SECONDS)

    def pause():
        barrier.wait()
        barrier.wait()

    _reactor().callFromThread(pause)
    barrier.wait()
    try:
        yield
    finally:
        barrier.wait()


class LauncherTests(SynchronousTestCase):
    @needs(os, "waitid")
    def test_exit_of_a_node_is_handled_only_in_the_launchers_thread(self):
        (node,) = BlockingCluster(Path(self.mktemp()), free_ports(1)).nodes
        threads = []
        node.server.processExited = lambda reason: threads.append(threading.current_thread().name)
        node.start()
        with launcher_paused():
            os.kill(node.pid, signal.SIGKILL)
            os.waitid(os.P_PID, node.pid, os.WEXITED | os.WNOWAIT)
            reapAllProcesses()  # the global reactor's response to SIGCHLD
        wait_until(lambda: not node.server.running, "the node's exit")
        self.assertEqual(threads, ["launcher"])

    def test_launcher_does_not_become_the_io_thread(self):
        # The global reactor takes the role back when it starts, so this needs a new launcher.
        reactor = _reactor.__wrapped__()
        self.addCleanup(reactor.callFromThread, reactor.stop)
        self.assertFalse(blockingCallFromThread(reactor, isInIOThread))
