"""Clients cannot use up the files that the store needs."""

import os
import socket
from unittest.mock import Mock

from twisted.internet import reactor
from twisted.internet.pollreactor import PollReactor
from twisted.internet.protocol import Factory
from twisted.internet.selectreactor import SelectReactor
from twisted.internet.task import Clock, deferLater
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase, TestCase

from uring.raft_node.peers.limits import PeerLimits
from uring.server import file_descriptors
from uring.server.file_descriptors import NEVER_ACCEPTED, PORTS, RESERVED, Reserve, fit_limits
from uring.server.limit_options import AllLimits
from uring.server.shared_port import PeerOrHttpFactory


class DescriptorTests(SynchronousTestCase):
    """How many connections clients may have."""

    def test_some_are_kept(self) -> None:
        """Clients, and silent connections to each port, leave some files to the node."""
        self.assertEqual(fit_limits(AllLimits(), 100_000), AllLimits())
        for descriptors, reserved in ((4096, RESERVED), (1024, RESERVED), (40, 20)):
            limits = fit_limits(AllLimits(), descriptors)
            used = limits.clients.connections + PORTS * limits.peers.undecided
            self.assertEqual(used, descriptors - reserved)
        limits = fit_limits(AllLimits(), 1)
        self.assertEqual((limits.clients.connections, limits.peers.undecided), (1, 1))

    def test_only_select_limits_the_descriptors_further(self) -> None:
        self.patch(file_descriptors, "present_limit", lambda: 10240)
        self.assertEqual(file_descriptors.usable_descriptors(Mock(SelectReactor)), 1024)
        self.assertEqual(file_descriptors.usable_descriptors(Mock(PollReactor)), 10240)


class ReserveTests(TestCase):
    def free_descriptors(self, count):
        found = [os.open(os.devnull, os.O_RDONLY) for _ in range(count)]
        for each in found:
            os.close(each)
        return found

    def test_burst_of_connections_takes_no_reserved_descriptor(self):
        """This includes connections that are aborted, and closed only in the next iteration."""
        for _ in range(RESERVED * 2):  # so that the limit can have the full reserve
            self.addCleanup(os.close, os.open(os.devnull, os.O_RDONLY))
        factory = PeerOrHttpFactory(None, Factory(), Clock(), limits=PeerLimits(undecided=2))
        port = reactor.listenTCP(0, factory, interface="127.0.0.1")
        self.addCleanup(port.stopListening)
        for _ in range(30):
            self.addCleanup(socket.create_connection(("127.0.0.1", port.getHost().port)).close)
        reserved = self.free_descriptors(15)[10:]
        factory.reserve = Reserve(reserved[0] + int(NEVER_ACCEPTED * RESERVED), factory.clock)
        with capturedLogs() as events:
            port.doRead()
        self.assertEqual(self.free_descriptors(5), reserved)
        self.assertEqual(len(factory.undecided), 2)
        self.assertEqual(sum("ulimit -n" in formatEvent(each) for each in events), 1)
        factory.clock.advance(PeerLimits().silence_seconds)
        return deferLater(reactor, 0)
