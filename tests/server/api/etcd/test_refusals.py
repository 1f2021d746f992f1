"""Logins and lease requests that the etcd API refuses with etcd's own errors."""

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock

from tests.core.auth.token_support import ADMIN, TokenTestCase
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace import leases
from uring.core.keyspace.limits import LEASE_TTL_MS_MAX
from uring.errors import Conflict, Unauthorized
from uring.request_handlers.client_limits import Limits
from uring.server.api.authentication import Authenticator
from uring.server.api.etcd import errors, lease
from uring.server.api.etcd.auth import Login

PASSWORD = f"{ADMIN.id}.secret"


class LoginTests(TokenTestCase):
    def setUp(self):
        super().setUp()
        authenticator = Authenticator(self.engine, Limits(), Clock(), lambda engine: (None, None))
        self.login = Login(authenticator, "client")

    def log_in(self, name, password):
        return self.login.authenticate(m.AuthenticateRequest(name=name, password=password))

    def test_a_login_is_refused_while_the_cluster_has_no_tokens(self):
        self.assertRaises(errors.AUTH_NOT_ENABLED, self.log_in, "root", PASSWORD)

    def test_a_login_needs_a_user_name_and_a_valid_token(self):
        self.add(ADMIN)
        self.assertRaises(errors.NO_USER, self.log_in, "", PASSWORD)
        self.assertRaises(errors.WRONG_PASSWORD, self.log_in, "root", f"{ADMIN.id}.wrong")
        response = self.log_in("root", PASSWORD)
        self.assertEqual(self.login.engine(response.token).token.id, ADMIN.id)

    def test_a_call_without_a_valid_token_is_refused(self):
        self.add(ADMIN)
        self.assertRaises(errors.NO_USER, self.login.engine, "")
        self.assertRaises(Unauthorized, self.login.engine, f"{ADMIN.id}.wrong")


class LeaseTests(TokenTestCase):
    def grant(self, seconds, lease_id):
        return Deferred.fromCoroutine(
            lease.grant(self.engine, m.LeaseGrantRequest(TTL=seconds, ID=lease_id))
        )

    def test_an_excessive_ttl_is_refused(self):
        longest = LEASE_TTL_MS_MAX // 1000
        self.failureResultOf(self.grant(longest + 1, 7), errors.TTL_TOO_LARGE)
        self.assertEqual(self.successResultOf(self.grant(longest, 7)).TTL, longest)

    def test_only_an_id_in_use_is_reported_as_existing(self):
        self.patch(leases, "LEASES_MAX", 1)
        self.successResultOf(self.grant(5, 7))
        self.failureResultOf(self.grant(5, 7), errors.LEASE_EXISTS)
        self.failureResultOf(self.grant(5, 8), Conflict)

    def test_revoking_an_unknown_lease_fails(self):
        revoking = Deferred.fromCoroutine(lease.revoke(self.engine, m.LeaseRequest(ID=7)))
        self.failureResultOf(revoking, errors.LEASE_NOT_FOUND)
