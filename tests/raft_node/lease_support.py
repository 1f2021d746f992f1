"""A base class for tests that renew a lease in a cluster of harnesses."""

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from uring.core.keyspace import leases
from uring.core.keyspace.commands import GetLease, Grant


class RenewalTestCase(HarnessClusterTestCase):
    def begin(self, size):
        self.patch(leases, "RESERVED_IDS", 0)  # so that the lease has the ID 1
        self.leader = self.found(size)
        self.pass_time(0.5)
        self.leader.submit(Grant(2000))
        self.pass_time(0.3)

    def is_alive(self):
        found = self.leader.query(GetLease(1), stale=True)
        return found[0][0].alive
