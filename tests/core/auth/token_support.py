"""Sample tokens, and a base class for tests that store them."""

from functools import partial

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest
from uring.core.engine.requests import update

ADMIN = Token("a" * 16, digest("secret"), "admin")
READER = Token("b" * 16, digest("another secret"), "read")


class TokenTestCase(SynchronousTestCase):
    def setUp(self):
        self.engine = FakeEngine()
        self.access = self.engine.access

    def start_adding(self, token, certificate=None):
        add = partial(tokens.add, token=token, certificate=certificate)
        return Deferred.fromCoroutine(update(self.engine, tokens.QUERY, add))

    def add(self, token, certificate=None):
        self.successResultOf(self.start_adding(token, certificate))

    def assert_refused(self, token, kind, reason, certificate=None):
        revision = self.access.revision
        failure = self.failureResultOf(self.start_adding(token, certificate), kind)
        self.assertIn(reason, failure.getErrorMessage())
        self.assertEqual(self.access.revision, revision)
