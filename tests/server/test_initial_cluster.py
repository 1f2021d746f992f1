"""When a node of --initial-cluster founds its cluster, and when --initial-token is stored."""

from functools import partial
from types import SimpleNamespace

from twisted.internet.error import ConnectionRefusedError as Refused
from twisted.python.failure import Failure
from twisted.python.usage import UsageError
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.core.auth import tokens
from uring.core.auth.tokens import NO_SECRET, Access, Token, digest
from uring.core.engine.requests import update
from uring.raft_node.peers.hello import Hello, HelloRefused
from uring.request_handlers.auth.tokens import AddToken, GetTokens, RemoveToken
from uring.server.initial_cluster import Founder
from uring.server.options import Options


class RecordingBootstrap:
    def __init__(self):
        self.is_waiting, self.addresses = True, set()
        self.node = SimpleNamespace(faults={"bootstrap": "it waits"})

    def answered(self, address, answer):
        self.addresses.add(address)

    def stop(self):
        self.is_waiting = False


def hello(node_id, cluster_id=b""):
    return Hello(version=1, cluster_id=cluster_id, node_id=node_id, instance_id=b"", address="")


class FounderTests(SynchronousTestCase):
    def setUp(self):
        self.bootstrap = RecordingBootstrap()
        self.founder = Founder(self.bootstrap, 5)

    def test_majority(self):
        """Peers that are down may be members of a cluster, unless a majority knows of none."""
        for address in "bcde":
            self.founder.answered(address, Failure(Refused()))
        for _ in range(2):
            self.founder.answered("b", hello(2))
        self.assertEqual(self.bootstrap.addresses, {"b"})
        self.founder.answered("c", hello(3))
        self.assertEqual(self.bootstrap.addresses, set("bcde"))

    def test_existing_cluster(self):
        """The node founds nothing, and keeps running so that it can be added."""
        for answer in (hello(2, b"cluster"), HelloRefused("instance", "it has lost its disk")):
            self.setUp()
            self.founder.answered("b", answer)
            self.assertFalse(self.bootstrap.is_waiting)
            self.assertEqual((self.bootstrap.addresses, self.bootstrap.node.faults), (set(), {}))


class AccessTests(SynchronousTestCase):
    def test_closed_from_the_start(self):
        access, token = Access(), Token("a", digest("secret"), "admin")
        access.presume(token)
        self.assertEqual((access.required, access.find("a.secret")), (True, token))

    def test_not_after_the_first_token(self):
        access = Access(revision=7)
        access.presume(Token("a", digest("secret"), "admin"))
        self.assertIsNone(access.find("a.secret"))

    def test_no_text_for_a_certificate(self):
        access = Access()
        access.presume(Token("a", NO_SECRET, "admin", name="ops"))
        self.assertEqual([access.find(text) for text in ("a", "a.", "a.ops")], [None] * 3)


class UnstoredTokenTests(SynchronousTestCase):
    """The holder of the initial token can manage tokens before the leader has stored it."""

    def setUp(self):
        self.engine = FakeEngine()
        self.initial = Token("a" * 16, digest("secret"), "admin", name="initial")
        self.engine.access.presume(self.initial)

    def perform(self, task):
        return self.successResultOf(task.run(self.engine))[1]

    def names(self):
        return [each["name"] for each in self.perform(GetTokens())]

    def store(self):
        change = partial(tokens.add_initial, token=self.initial)
        self.successResultOf(update(self.engine, tokens.QUERY, change))

    def test_initial_token_is_listed(self):
        self.assertEqual(self.names(), ["initial"])

    def test_next_token_need_not_be_an_admin(self):
        self.perform(AddToken("write", "app"))
        self.store()
        self.assertEqual(self.names(), ["initial", "app"])

    def test_initial_token_stays_valid_when_another_is_added(self):
        self.perform(AddToken("admin", "ops"))
        self.assertEqual(self.engine.access.find(f"{self.initial.id}.secret"), self.initial)

    def test_removed_initial_token_does_not_come_back(self):
        self.perform(RemoveToken(self.initial.id, disable_auth=True))
        self.store()
        self.assertEqual(self.names(), [])


class OptionTests(SynchronousTestCase):
    def test_invalid_options_are_rejected_without_showing_the_secret(self):
        for words in (
            ["--initial-cluster=a:1,b:1"],
            ["--initial-cluster=1=a:1,1=b:1"],
            ["--initial-cluster=1=a:1,2=a:1"],
            ["--initial-cluster=1=0.0.0.0:1"],
            ["--initial-cluster=2=a:1"],
            ["--initial-cluster=1=a:1", "--bootstrap"],
            ["--initial-wait-for-all"],
            ["--initial-token=0123456789abcdef.secret"],
        ):
            error = self.assertRaises(UsageError, Options().parseOptions, words)
            self.assertNotIn("secret", str(error))
