"""Every method that changes something does so once, although its first reply is lost.

The three clients share these methods.
"""

import inspect
import re
from urllib.parse import urlsplit

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.error import ConnectionLost
from twisted.trial.unittest import SynchronousTestCase

from tests.server.api import entrances, retry_cases
from tests.support.each import for_each
from tests.support.rest import Response
from uring.client import Assignments, Client, Partitions, RateLimit, Ring, Schedule, Timers, put_op
from uring.client.calls import keys
from uring.errors import OutcomeUnknown

OBJECTS = {
    Client: lambda client: client,
    Assignments: lambda client: client.assignments("bots"),
    Partitions: lambda client: client.partitions("jobs", 4),
    RateLimit: lambda client: client.rate_limit("api", 1),
    Ring: lambda client: client.ring("users"),
    Schedule: lambda client: client.schedule("nightly", every=1),
    Timers: lambda client: client.timers("mail"),
}


def case(*arguments, prepare=lambda cluster: None, **options):
    """If ``prepare`` returns something, that is the list of arguments."""
    return arguments, options, prepare


def token(cluster):
    retry_cases.new_token(cluster)
    return [cluster.names["/tokens/{id}"].removeprefix("/tokens/")]


def foreign_directory(cluster):
    return list(retry_cases.foreign_directory(cluster).values())


def without_ring(cluster):
    retry_cases.STOP_A(cluster)
    cluster.do("POST /rings/users/delete")


RETRIED = {
    "Client.put": case("k", "w"),
    "Client.delete": case("k"),
    "Client.cas": case("k", "v", "w"),
    "Client.txn": case(then=[put_op("k", "w")]),
    "Client.grant": case(5),
    "Client.revoke": case(entrances.LEASE),
    "Client.remove_token": case(prepare=token),
    "Client.set_ring_size": case(8, prepare=retry_cases.without_mring),
    "Client.add_ring_node": case("n3"),
    "Client.remove_ring_node": case("n1"),
    "Client.commit_ring": case(
        prepare=lambda cluster: [retry_cases.plan("/mring", add=["n3"])(cluster)["plan"]]
    ),
    "Client.abandon_ring_node": case("n1", prepare=retry_cases.dead_mring_worker),
    "Assignments.add": case("new"),
    "Assignments.remove": case("acme"),
    "Partitions.resize": case(8),
    "RateLimit.acquire": case(),
    "RateLimit.pause": case(60),
    "Ring.create": case(8, prepare=without_ring),
    "Ring.abandon": case("a", prepare=retry_cases.STOP_A),
    "Ring.accept": case(prepare=foreign_directory),
    "Ring.dismiss": case(prepare=foreign_directory),
    "Ring.delete": case(prepare=retry_cases.STOP_A),
    "Ring.discard": case("a", {}, prepare=retry_cases.any_commit),
    "Ring.upgrade": case(prepare=retry_cases.any_commit),
    "Schedule.pause": case(),
    "Schedule.resume": case(prepare=retry_cases.after("POST /schedules/nightly/pause")),
    "Schedule.trigger": case(),
    "Schedule.remove": case(),
    "Timers.set": case("b", after=5),
    "Timers.set_many": case({"b": {"after": 5}}),
    "Timers.cancel": case("a"),
    "Timers.cancel_many": case(prefix=""),
    "Timers.trigger": case("a"),
    "Timers.retry": case("failed"),
    "Timers.retry_failed": case(),
    "Timers.pause": case(),
    "Timers.resume": case(prepare=retry_cases.after("POST /timers/mail/pause")),
}
NOT_RETRIED = {
    "Client.batch": case([("Put", {"key": "k", "store": "w"})]),
    "Client.add_token": case("admin"),
    "Client.break_lock": case("jobs"),
}
EXEMPT = {
    "Client.delete_prefix": "it must continue after the retry, which has its own test",
    **dict.fromkeys(
        ("Client.add_member", "Client.register", "Client.remove_member", "Client.transfer"),
        "the retry is rejected if the cluster has changed again; see test_late_changes.py",
    ),
    "Ring.recover": "it needs a watch; its request has a case in retry_cases.py",
    **dict.fromkeys(
        ("Partitions.drain", "Partitions.undrain"), "it updates the key of a running worker"
    ),
    "Client.keep_alive": "a renewal is harmless",
    **dict.fromkeys(("Client.close", "Client.connect_websocket"), "it changes nothing stored"),
    **dict.fromkeys(
        ("Client.run_schedules", "Assignments.run", "Partitions.run", "Schedule.run", "Timers.run"),
        "it runs a worker, whose replies the simulator loses",
    ),
}
READS = re.compile(
    r"get|page|list|history|owner|wait|backup|checks|cluster|findings|members|status|timeline"
    r"|tokens|version|warnings|lock_queue|kept_copies|probe_disk|(all|is|lease|plan|read|ring)_.*"
)


class LostReplyTests(SynchronousTestCase):
    def setUp(self):
        self.cluster = entrances.populated()
        self.client = Client("node:1", reactor=self.cluster.engine.clock, http=self)
        self.undoes = True
        self.has_lost = False

    def request(self, method, url, headers, data=None, **options):
        """Lose the first reply to a change of keys or members, and undo that change."""
        cluster = self.cluster
        before = cluster.data()
        target = urlsplit(url.decode())._replace(scheme="", netloc="").geturl()
        response = cluster.raw_http(method, target, data or b"", headers)
        is_preparation = target == "/lease" and self.needs_lease
        if self.has_lost or is_preparation or cluster.data() == before:
            return succeed(Response(response.code, response.body))
        self.has_lost = True
        if self.undoes:
            cluster.go_back_to(before)
        self.after_loss = cluster.data()
        return fail(ConnectionLost())

    def finish(self, coroutine):
        running = Deferred.fromCoroutine(coroutine)
        self.cluster.engine.clock.pump([0.05] * 20)
        self.assertTrue(self.has_lost)
        return running

    def call(self, name):
        arguments, options, prepare = (RETRIED | NOT_RETRIED)[name]
        kind, method = name.split(".")
        self.needs_lease = kind == "RateLimit"
        (make,) = (it for each, it in OBJECTS.items() if each.__name__ == kind)
        given = prepare(self.cluster) or arguments
        return self.finish(getattr(make(self.client), method)(*given, **options))

    def test_every_method_has_a_case_or_a_reason(self):
        found = {
            f"{kind.__name__}.{name}"
            for kind in OBJECTS
            for name, _ in inspect.getmembers(kind, inspect.iscoroutinefunction)
            if not name.startswith("_") and not READS.fullmatch(name)
        }
        self.assertEqual(found, {*RETRIED, *NOT_RETRIED, *EXEMPT})

    @for_each(RETRIED)
    def the_retry_succeeds_and_changes_nothing(self, name):
        self.successResultOf(self.call(name))
        self.assertEqual(self.cluster.data(), self.after_loss)

    @for_each(NOT_RETRIED)
    def the_outcome_is_unknown(self, name):
        self.failureResultOf(self.call(name), OutcomeUnknown)
        self.assertEqual(self.cluster.data(), self.after_loss)

    def test_delete_prefix_returns_only_when_no_key_is_left(self):
        self.patch(keys, "DELETED_PER_REQUEST", 2)
        self.undoes = self.needs_lease = False
        self.assertEqual(self.successResultOf(self.finish(self.client.delete_prefix("cart/"))), 1)
        self.assertEqual(self.cluster.do("GET /kv?prefix=cart/")["items"], [])
