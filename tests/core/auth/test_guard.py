"""A guard refuses whatever its token does not permit, whichever API calls it."""

from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock

from tests.core.auth.token_support import ADMIN, READER, TokenTestCase
from tests.support.commands import get, put, value
from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest
from uring.core.engine.requests import read, update, write
from uring.core.keyspace.commands import (
    Compact,
    GetLease,
    Grant,
    Once,
    Put,
    RaiseCounters,
    Range,
    Revoke,
    Stamped,
    Step,
    Txn,
)
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.records import SYSTEM
from uring.errors import Forbidden, Unauthorized, Unavailable
from uring.request_handlers.auth.token_guards import TokenGuards
from uring.request_handlers.client_limits import Limits

WRITER = Token("c" * 16, digest("writer"), "write")
TENANT = Token("d" * 16, digest("tenant"), "write", ("jobs/",))


class GuardTestCase(TokenTestCase):
    def setUp(self):
        super().setUp()
        for token in (ADMIN, READER, WRITER, TENANT):
            self.add(token)
        self.guards = TokenGuards(self.engine, Limits(), Clock())
        self.admin = self.guard(f"{ADMIN.id}.secret")
        self.reader = self.guard(f"{READER.id}.another secret")
        self.writer = self.guard(f"{WRITER.id}.writer")
        self.tenant = self.guard(f"{TENANT.id}.tenant")

    def guard(self, text):
        return self.guards.authenticate(text, "client")

    def done(self, call):
        return self.successResultOf(Deferred.fromCoroutine(call))

    def assert_forbidden(self, call):
        return self.failureResultOf(Deferred.fromCoroutine(call), Forbidden).getErrorMessage()

    def remove_admin(self):
        self.add(Token("e" * 16, digest("successor"), "admin"))
        self.done(update(self.engine, tokens.QUERY, partial(tokens.remove, name=ADMIN.id)))


class CommandTests(GuardTestCase):
    def test_only_an_admin_can_compact_or_raise_the_counters(self):
        for command in (Compact(2), RaiseCounters(100, 100)):
            self.assertIn("role admin", self.assert_forbidden(write(self.writer, command)))
            self.done(write(self.admin, command))

    def test_only_an_admin_can_read_or_write_the_tokens(self):
        for query in (Range(AUTH), Range(SYSTEM, SYSTEM + b"\xff")):
            self.assert_forbidden(read(self.writer, query))
            self.done(read(self.admin, query))
        self.assert_forbidden(write(self.writer, Put(AUTH, b"")))

    def test_a_read_token_cannot_store_the_idempotency_key_of_a_step(self):
        step = Step("request", Txn((), (get("a"),)), self.engine.stamp())
        self.assertIn("role write", self.assert_forbidden(write(self.reader, step)))

    def test_an_idempotency_key_does_not_hide_the_keys_of_a_command(self):
        command = put("other", "1")
        stamp = self.engine.stamp()
        for wrapped in (Once("a", command), Stamped("b", command, stamp)):
            self.assert_forbidden(write(self.tenant, wrapped))
        self.assert_forbidden(write(self.tenant, Step("c", Txn((), (command,)), stamp)))
        self.assertIsNone(value(*self.done(read(self.admin, get("other")))))

    def test_a_range_that_starts_inside_a_prefix_cannot_end_outside_it(self):
        self.done(read(self.tenant, Range(b"kjobs/a", b"kjobs0")))
        self.assert_forbidden(read(self.tenant, Range(b"kjobs/a", b"kjobs1")))

    def test_a_stamped_revocation_cannot_delete_keys_outside_the_prefixes(self):
        self.done(write(self.admin, Grant(60_000, 7), put("other", "1", 7)))
        self.assert_forbidden(write(self.tenant, Stamped("a", Revoke(7), self.engine.stamp())))
        self.assertEqual(value(*self.done(read(self.admin, get("other")))), "1")

    def test_a_token_with_prefixes_is_told_that_a_lease_belongs_to_the_ring(self):
        self.done(write(self.admin, Grant(60_000, 7), Put(SYSTEM + b"ring", b"1", 7)))
        self.assertIn("a node of the ring", self.assert_forbidden(write(self.tenant, Revoke(7))))

    def test_a_lease_with_keys_outside_the_prefixes_is_hidden(self):
        self.done(write(self.admin, Grant(60_000, 7), put("other", "1", 7)))
        self.assert_forbidden(read(self.tenant, GetLease(7)))

    def test_a_token_with_prefixes_cannot_change_system_keys(self):
        command = Put(SYSTEM + b"ring", b"1")
        self.assertIn("without prefixes", self.assert_forbidden(write(self.tenant, command)))
        self.done(write(self.writer, command))


class AdministrationTests(GuardTestCase):
    def test_only_an_admin_can_change_the_members(self):
        self.failureResultOf(self.writer.remove_member(1), Forbidden)
        self.assertIn(1, self.engine.members())

    def test_a_token_that_is_removed_while_the_node_catches_up_changes_no_member(self):
        self.engine.holding = True
        adding = self.admin.add_member(2, "host:2", True)
        self.engine.holding = False
        self.remove_admin()
        self.engine.release()
        self.failureResultOf(adding, Unauthorized)
        self.assertNotIn(2, self.engine.members())

    def test_only_an_admin_can_take_a_backup(self):
        self.assertRaises(Forbidden, self.writer.begin_backup)

    def test_removing_a_token_aborts_its_backup(self):
        backup = self.admin.begin_backup()
        self.remove_admin()
        pieces = []
        backup.next(pieces.append)
        self.assertIsInstance(pieces[0], Unauthorized)

    def test_information_about_the_cluster_needs_a_token(self):
        anonymous = self.guards.anonymous
        self.assertRaises(Unauthorized, anonymous.members)
        self.failureResultOf(anonymous.probe_disk(), Unauthorized)
        self.assertEqual(self.reader.members(), self.engine.members())


class AuthenticationTests(GuardTestCase):
    def test_a_valid_token_is_refused_under_another_scheme(self):
        header = f"Basic {ADMIN.id}.secret"
        error = self.assertRaises(Unauthorized, self.guards.for_header, header, "client")
        self.assertIn("no bearer token", str(error))

    def test_a_client_without_a_header_is_anonymous(self):
        self.assertIs(self.guards.for_header(None, "client"), self.guards.anonymous)

    def test_a_lagging_node_does_not_call_an_unknown_token_wrong(self):
        self.access.is_current = False
        self.assertRaises(Unavailable, self.guard, f"{'f' * 16}.created on another node")
        self.assertIs(self.guard(f"{ADMIN.id}.secret"), self.admin)

    def test_a_lagging_node_does_not_call_an_unknown_certificate_anonymous(self):
        self.assertIs(self.guards.for_certificate("web"), self.guards.anonymous)
        self.access.is_current = False
        self.assertRaises(Unavailable, self.guards.for_certificate, "web")
