"""Token commands that the old program refused have no effect in the conversion either."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.format1.memory_records import Records
from uring.core.auth.tokens import decode
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.records import KeyValue
from uring.raft_node.format1.commands import AddToken, RemoveToken
from uring.raft_node.format1.keyspace import Keyspace
from uring.raft_node.format1.tokens import Tokens
from uring.raft_node.format1.writes import KEY_BYTES_MAX


def add(token_id, role="read", prefixes=(), name="", by="admin"):
    return AddToken(token_id, bytes(32), role, prefixes, name, by)


def roles_after(*commands):
    """Return the role of each converted token, by ID."""
    records = Records()
    tokens = Tokens(Keyspace(records))
    for command in commands:
        tokens.apply(command)
    tokens.store()
    stored = decode(KeyValue(AUTH, records[AUTH]).value) if AUTH in records else ()
    return {token.id: token.role for token in stored}


FIRST = (add("admin", "admin", by=""), add("reader"))
ROLES = {"admin": "admin", "reader": "read"}


class RefusalTests(SynchronousTestCase):
    def assert_ignored(self, command):
        self.assertEqual(roles_after(*FIRST, command), ROLES, command)

    def test_the_first_token_must_be_an_admin(self):
        self.assertEqual(roles_after(add("reader", by="")), {})

    def test_only_an_admin_adds_and_removes_tokens(self):
        for sender in ("", "reader"):
            self.assert_ignored(add("new", "admin", by=sender))
            self.assert_ignored(RemoveToken("reader", sender))
        self.assertEqual(roles_after(*FIRST, RemoveToken("reader", "admin")), {"admin": "admin"})

    def test_an_existing_token_is_not_replaced(self):
        self.assert_ignored(add("reader", "admin"))

    def test_invalid_prefixes_and_names_are_refused(self):
        self.assert_ignored(add("new", "admin", ("jobs/",)))
        self.assert_ignored(add("new", prefixes=tuple("abcdefghijklmnopq")))
        self.assert_ignored(add("new", prefixes=("x" * (KEY_BYTES_MAX + 1),)))
        self.assert_ignored(add("new", name="x" * 256))

    def test_the_number_of_tokens_is_limited(self):
        many = [add(str(number)) for number in range(1024)]
        self.assertEqual(len(roles_after(*FIRST, *many)), 1024)

    def test_removing_an_unknown_token_changes_nothing(self):
        self.assert_ignored(RemoveToken("unknown", "admin"))

    def test_the_last_admin_stays_while_other_tokens_exist(self):
        self.assert_ignored(RemoveToken("admin", "admin"))
