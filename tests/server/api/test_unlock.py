"""Unlock releases the lock that it names, and nothing else."""

from tests.server.api import entrances
from tests.server.api.multiplexed_peer import Peer, PeerTestCase
from tests.support.commands import put
from tests.support.each import for_each
from tests.support.fake_engine import FakeEngine
from uring.core.keyspace import leases
from uring.core.recipes.ephemeral_keys import purpose_of
from uring.errors import NoLeader
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.websocket import unlocking

LEASE = 2**52 + 171
OTHER_OWNERS = {
    "a lock": f"other/{LEASE:016x}",
    "a lock below an ordinary key": f"note/{LEASE:016x}",
    "a lock of etcd": f"other/{LEASE:x}",
    "a candidate of npm's etcd3": f"election/boss/{LEASE}",
    "a member of a group": f"groups/web/{LEASE:016x}",
    "a worker of partitions": f"partitions/feeds/workers/{LEASE}",
    "a worker of timers": f"timers/mail/worker/{LEASE:016x}",
}


class UnlockTests(PeerTestCase):
    def setUp(self):
        super().setUp()
        self.ask("Grant", id=LEASE, ttl=60)
        self.token = self.lock("jobs")

    def lock(self, name, **fields):
        given = {"name": name, "lease": LEASE, **fields}
        code, data = entrances.Cluster(self.engine).websocket("KV", "Lock", given)
        return data["token"] if code == 200 else None

    def attach(self, *keys):
        self.engine.submit([put(key, "", LEASE) for key in keys], list)

    def unlock(self, name="jobs", token=None):
        code, data = self.ask("Unlock", name=name, lease=LEASE, token=token or self.token)
        self.assertEqual(code, 200, data)
        return data["held"]

    def keys(self):
        """Return the lease's keys, or None if it is revoked."""
        _, lease = Peer(self.engine).ask("Lease", lease=LEASE)
        return lease and set(lease["keys"])

    def lag(self, *keys):
        """Let the node's local view of the lease have only these keys."""
        self.patch(FakeEngine, "peek_lease", lambda *_: [b"k" + each.encode() for each in keys])

    def test_the_cases_cover_each_kind_of_owner(self):
        kinds = {purpose_of(key.encode(), LEASE) for key in OTHER_OWNERS.values()}
        self.assertEqual(kinds, {"lock", "group", "worker", "timer"})

    @for_each(OTHER_OWNERS)
    def the_lease_and_its_keys_stay_for(self, name):
        self.attach(OTHER_OWNERS[name], "note")
        self.assertTrue(self.unlock())
        self.assertEqual(self.keys(), {OTHER_OWNERS[name], "note"})

    def test_the_lease_stays_for_a_worker_of_a_ring(self):
        cluster = entrances.Cluster(self.engine)
        cluster.do("POST /rings/users", {"size": 8})
        cluster.do("POST /rings/users/worker/join", cluster.ring_worker("a", LEASE))
        self.assertTrue(self.unlock())
        self.assertTrue(cluster.do("GET /rings/users")["workers"][0]["alive"])

    def test_the_last_lock_takes_the_lease_and_its_keys_along_in_one_revision(self):
        other = self.lock("other")
        self.attach("note", "jobs")
        self.unlock("other", other)
        before = self.engine.position().revision
        self.assertTrue(self.unlock())
        self.assertEqual((self.keys(), self.engine.position().revision), (None, before + 1))

    def test_a_lease_with_more_keys_than_a_revocation_lists_is_revoked_unless_it_is_shared(self):
        self.patch(unlocking, "LISTED_KEYS_MAX", 2)
        self.attach("a", "b", "c")
        last = self.lock("zebra")
        self.unlock()
        self.assertEqual(len(self.keys()), 4)
        self.assertTrue(self.unlock("zebra", last))
        self.assertIsNone(self.keys())

    def test_a_lagging_node_does_not_revoke_the_lease_of_a_lock_that_it_has_not_seen(self):
        self.attach("note", OTHER_OWNERS["a lock"])
        for known in ((), ("note",)):
            self.lag(*known)
            self.assertTrue(self.unlock(token=self.lock("jobs")))
            self.assertEqual(self.keys(), {"note", OTHER_OWNERS["a lock"]})

    def test_a_lagging_node_still_deletes_the_ordinary_keys(self):
        self.attach("note")
        self.lag()
        self.assertTrue(self.unlock())
        self.assertIsNone(self.keys())

    def test_a_late_duplicate_does_not_release_the_lock_after_it_was_taken_again(self):
        other = self.lock("other")
        self.unlock()
        self.lock("jobs")
        self.unlock("other", other)
        for ordinary in ((), ("note",)):
            self.attach(*ordinary)
            self.assertFalse(self.unlock())
            self.assertEqual(self.keys(), {f"jobs/{LEASE:016x}", *ordinary})

    def test_a_late_duplicate_of_a_lock_with_a_key_does_not_take_it_again(self):
        for call in ({"idempotency_key": "a"}, {"idempotency_key": "b", "stamp": 1}):
            token = self.lock("other", **call)
            self.assertEqual(self.lock("other", **call), token)
            self.unlock("other", token)
            self.assertIsNone(self.lock("other", **call))
            self.assertEqual(self.keys(), {f"jobs/{LEASE:016x}"})

    def test_a_token_with_prefixes_deletes_no_key_outside_them(self):
        self.attach("secret")
        cluster = entrances.Cluster(self.engine)
        cluster.headers = {
            "Authorization": "Bearer " + cluster.do("POST /tokens", {"role": "admin"})["token"]
        }
        text = cluster.do("POST /tokens", {"role": "write", "prefixes": ["jobs/"]})["token"]
        self.ask = Peer(Guard(self.engine, self.engine.access.find(text))).ask
        self.assertTrue(self.unlock())
        self.assertEqual(self.keys(), {"secret"})

    def test_a_failure_after_the_release_has_an_unknown_outcome(self):
        self.attach("note")
        self.lag()
        self.patch(FakeEngine, "query", lambda _, queries, done, *rest: done([NoLeader("none")]))
        reply = self.ask("Unlock", name="jobs", lease=LEASE, token=self.token)
        self.assertEqual(reply, (504, "outcome_unknown"))

    def test_a_lock_with_a_ttl_does_not_list_the_keys_of_its_lease(self):
        listed = []
        keys_of = leases.keys_of
        self.patch(leases, "keys_of", lambda *given: listed.extend(keys_of(*given)) or [])
        self.assertTrue(self.lock("other", ttl=60))
        self.assertEqual(listed, [])
