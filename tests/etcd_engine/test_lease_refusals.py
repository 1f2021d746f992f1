"""Lease operations on etcd never report a success, or a missing lease, that etcd did not prove."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.etcd_engine.scripted_channel import ScriptedChannel
from uring.core.keyspace.commands import GetLeases, Grant
from uring.errors import OutcomeUnknown, Unavailable
from uring.etcd_engine import idempotency
from uring.etcd_engine.cluster import Cluster
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.health import Health
from uring.etcd_engine.leases import RENEWALS_MAX, Leases
from uring.etcd_engine.reads import Reads
from uring.etcd_engine.translation import Translation

LEASE = 7
UNEXPECTED = "etcdserver: request is not supported"


class RefusingChannel(ScriptedChannel):
    endpoint = "a:1"

    async def call_at(self, endpoint, method, request):
        return await self.call(method, request)

    def refuse(self, method, text, is_repeated=False):
        called, _, answer = self.calls.pop(0)
        assert called is method, called
        answer.errback(Refusal(text, is_repeated))


class RefusalTests(SynchronousTestCase):
    def setUp(self):
        self.etcd = RefusingChannel()
        cluster = Cluster(self.etcd, Translation(b"/uring/"), lambda: 0.0)
        self.leases = Leases(cluster, Reads(cluster, Health(self.etcd, None)))

    def grant(self):
        return Deferred.fromCoroutine(self.leases.grant(Grant(5000, LEASE)))

    def granted(self):
        self.grant()
        self.etcd.answer(methods.GRANT, TTL=5)

    def answer_lookup(self, **fields):
        self.etcd.answer(methods.RANGE)
        self.etcd.answer(methods.TIME_TO_LIVE, **fields)

    def test_a_lease_that_already_exists_is_granted_only_to_a_retry(self):
        granting = self.grant()
        self.etcd.refuse(methods.GRANT, errors.LEASE_EXISTS)
        self.failureResultOf(granting, Refusal)
        granting = self.grant()
        self.etcd.refuse(methods.GRANT, errors.LEASE_EXISTS, is_repeated=True)
        self.assertTrue(self.successResultOf(granting).alive)

    def test_a_grant_that_a_full_etcd_may_have_applied_has_an_unknown_outcome(self):
        granting = self.grant()
        self.etcd.refuse(methods.GRANT, errors.NO_SPACE)
        self.answer_lookup(grantedTTL=5)
        self.failureResultOf(granting, OutcomeUnknown)

    def test_no_grant_is_sent_until_a_full_etcd_has_space_again(self):
        granting = self.grant()
        self.etcd.refuse(methods.GRANT, errors.NO_SPACE)
        self.answer_lookup()
        self.failureResultOf(granting, Refusal)
        granting = self.grant()
        self.etcd.answer(methods.STATUS, errors=("alarm:NOSPACE",))
        self.assertTrue(self.failureResultOf(granting, Refusal).value.says(errors.NO_SPACE))
        granting = self.grant()
        self.etcd.answer(methods.STATUS)
        self.etcd.answer(methods.GRANT, TTL=5)
        self.assertTrue(self.successResultOf(granting).alive)

    def test_a_lease_is_not_reported_as_expired_while_the_leader_keeps_changing(self):
        self.granted()
        renewing = Deferred.fromCoroutine(self.leases.keep_alive(LEASE))
        for term in range(1, RENEWALS_MAX + 1):
            self.etcd.answer(methods.KEEP_ALIVE, term=term, TTL=5)
            self.etcd.answer(methods.RANGE, term=term + 1)
        self.failureResultOf(renewing, Unavailable)

    def test_a_refused_revocation_fails(self):
        self.granted()
        revoking = Deferred.fromCoroutine(self.leases.revoke(LEASE))
        self.etcd.refuse(methods.REVOKE, errors.PERMISSION_DENIED)
        self.failureResultOf(revoking, Refusal)

    def test_a_refused_lookup_does_not_report_the_lease_as_missing(self):
        reading = Deferred.fromCoroutine(self.leases.read(LEASE))
        self.etcd.answer(methods.RANGE)
        self.etcd.refuse(methods.TIME_TO_LIVE, UNEXPECTED)
        self.failureResultOf(reading, Refusal)

    def test_a_refused_listing_fails(self):
        listing = Deferred.fromCoroutine(self.leases.page(GetLeases(0, 10), None))
        self.etcd.answer(methods.RANGE)
        self.etcd.refuse(methods.LEASES, UNEXPECTED)
        self.failureResultOf(listing, Refusal)

    def test_the_lease_of_another_program_is_not_revoked(self):
        revoking = Deferred.fromCoroutine(self.leases.revoke(LEASE))
        self.answer_lookup(grantedTTL=5, keys=(b"/patroni/leader",))
        self.assertEqual(self.successResultOf(revoking).ttl_ms, 0)
        self.assertEqual(self.etcd.calls, [])

    def test_the_lease_of_the_idempotency_markers_is_not_revoked(self):
        """Without the markers, a retried write would be applied twice."""
        revoking = Deferred.fromCoroutine(self.leases.revoke(idempotency._LEASE_IDS + 1))
        self.answer_lookup(grantedTTL=5)
        self.assertEqual(self.successResultOf(revoking).ttl_ms, 0)
        self.assertEqual(self.etcd.calls, [])
