"""Which requests may have a body that must travel to the owner."""

from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.asgi.fakes import http_scope, socket_scope
from uring.integrations.asgi.bodies import may_have_body


class BodyTests(SynchronousTestCase):
    def test_a_plain_get_has_no_body(self):
        self.assertFalse(may_have_body(http_scope()))

    def test_a_chunked_get_may_have_a_body(self):
        self.assertTrue(may_have_body(http_scope(headers=[(b"transfer-encoding", b"chunked")])))

    def test_an_http_2_request_may_have_a_body_that_no_header_announces(self):
        self.assertTrue(may_have_body(http_scope(http_version="2")))

    def test_a_sockets_messages_always_travel(self):
        self.assertTrue(may_have_body(socket_scope()))
