"""The stamps that the client adds to calls which it may repeat."""

import json

from twisted.internet import error
from twisted.internet.defer import CancelledError, Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.rest import Response
from uring.client import Client
from uring.errors import OutcomeUnknown

EXPIRED = 410, {"code": "stamp_expired", "detail": ""}
DONE = 200, {"id": 7, "ttl": 10}
LOST = None


class StampTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.sent, self.answers = Clock(), [], []
        self.stamps = iter((200, {"stamp": each}) for each in range(1, 100))
        self.client = Client("a:1", "b:1", reactor=self.clock, http=self)

    def request(self, method, url, headers, **options):
        if url.endswith(b"/stamp"):
            answer = next(self.stamps)
        else:
            self.sent.append((headers.get("Idempotency-Key"), headers.get("Idempotency-Stamp")))
            answer = self.answers.pop(0)
        if answer is LOST:
            return fail(error.ConnectionLost())
        return succeed(Response(answer[0], json.dumps(answer[1]).encode()))

    def call(self, coroutine, *answers):
        self.answers, self.sent = list(answers), []
        return Deferred.fromCoroutine(coroutine)

    def test_attempts_share_key_and_stamp(self):
        client, keys = self.client, set()
        for call in (
            client.put("a", "1"),
            client.grant(10),
            client.revoke(7),
            client.add_member(2),
            client.remove_member(2),
            client.transfer(2),
            client.remove_token("a"),
            client.set_ring_size(8),
        ):
            self.successResultOf(self.call(call, LOST, DONE))
            (key, stamp), second = self.sent
            self.assertEqual((second, stamp), ((key, stamp), "1"))
            keys.add(key)
        self.assertEqual(len(keys - {None}), 8)

    def hold_back_first_stamp(self):
        held, request = Deferred(), self.request

        def hold(*arguments, **options):
            self.request = request
            return held

        self.request = hold
        return held

    def test_concurrent_calls_share_one_stamp(self):
        held = self.hold_back_first_stamp()
        calls = [self.call(self.client.grant(10), DONE, DONE, DONE) for _ in range(3)]
        held.callback(Response(200, b'{"stamp": 77}'))
        self.assertEqual(list(map(self.successResultOf, calls)), [7] * 3)
        self.assertEqual([stamp for _, stamp in self.sent], ["77"] * 3)

    def test_a_call_reads_its_own_stamp_if_the_one_it_waited_for_is_cancelled(self):
        self.hold_back_first_stamp()
        first, second = (self.call(self.client.grant(10), DONE) for _ in range(2))
        first.cancel()
        self.failureResultOf(first, CancelledError)
        self.assertEqual(self.successResultOf(second), 7)

    def test_read_again_later(self):
        self.call(self.client.grant(10), DONE)
        self.clock.advance(3)
        self.call(self.client.grant(10), DONE)
        self.assertEqual(self.sent[0][1], "2")

    def test_a_call_with_an_expired_stamp_is_retried_with_a_new_one(self):
        self.assertEqual(self.successResultOf(self.call(self.client.grant(10), EXPIRED, DONE)), 7)
        self.assertEqual([stamp for _, stamp in self.sent], ["1", "2"])

    def test_expired_in_doubt(self):
        """The first attempt may have taken effect, and may be forgotten."""
        self.failureResultOf(self.call(self.client.grant(10), LOST, EXPIRED), OutcomeUnknown)

    def test_no_stamp_is_sent_to_a_node_without_stamps(self):
        self.stamps = iter([(404, {"code": "not_found"})])
        self.successResultOf(self.call(self.client.grant(10), DONE))
        self.assertEqual(self.sent, [(None, None)])
