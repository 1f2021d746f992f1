"""Each client that campaigns under a lock's name counts wherever uring looks at that queue."""

from twisted.trial.unittest import SynchronousTestCase

from tests.server.api.entrances import Cluster
from tests.support.commands import put
from tests.support.each import for_each
from tests.support.fake_engine import copy_of
from uring.client.locks.queue import queue_of
from uring.client.results import parse_item
from uring.core.keyspace.commands import Grant
from uring.core.recipes.ephemeral_keys import is_running
from uring.server.recovery.restored_owners import replace_owners

CANDIDATES = {
    "uring": ("{:016x}", 2**52 + 171),
    "the Go client": ("{:x}", 6380632526842),
    "etcd3 from npm": ("{:d}", 6380632526842),
    "etcd3 with 16 digits": ("{:d}", 2**52 + 171),
    "etcd3 with 19 digits": ("{:d}", 7587883598812345678),
}


class SharedQueueTests(SynchronousTestCase):
    def campaign(self, name):
        digits, self.lease = CANDIDATES[name]
        self.key = "boss/" + digits.format(self.lease)
        self.cluster = Cluster()
        self.cluster.engine.submit(
            [Grant(60_000, self.lease), put(self.key, "me", self.lease)], list
        )

    def ahead(self):
        """Return how many keys are ahead of a newcomer, for the node and for the client."""
        keys = self.cluster.do("GET /kv?prefix=boss/")["items"]
        reply = self.cluster.do("KV Lock", {"name": "boss", "lease": 2**52, "ttl": 5})
        return reply["ahead"], len(queue_of("boss", map(parse_item, keys)))

    @for_each(CANDIDATES)
    def a_newcomer_waits_behind(self, name):
        self.campaign(name)
        self.assertEqual(self.ahead(), (1, 1))
        self.assertTrue(is_running(self.key.encode(), self.lease))

    @for_each(CANDIDATES)
    def a_restore_revokes_the_lease_but_keeps_newcomers_waiting_behind(self, name):
        self.campaign(name)
        state = self.cluster.engine.state
        replace_owners(copy_of(state), state, 0)
        self.assertEqual(self.cluster.http("GET", f"/lease/{self.lease}")[0], 404)
        self.assertEqual(self.ahead(), (1, 1))

    @for_each(CANDIDATES)
    def breaking_the_lock_revokes_the_lease_of(self, name):
        self.campaign(name)
        self.assertEqual([it["name"] for it in self.cluster.do("GET /locks")["locks"]], ["boss"])
        self.cluster.do("POST /locks/break", {"name": "boss"})
        self.assertEqual(self.cluster.http("GET", f"/lease/{self.lease}")[0], 404)

    def test_a_number_that_is_not_the_keys_own_lease_is_data(self):
        self.cluster = Cluster()
        keys = (put(f"boss/{digits}", "", 171_000) for digits in ("171001", "0171000", "+171000"))
        self.cluster.engine.submit([Grant(60_000, 171_000), *keys], list)
        self.assertEqual(self.ahead(), (0, 0))
