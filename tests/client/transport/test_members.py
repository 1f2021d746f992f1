"""A client uses the other members once its endpoints fail, but only those of its own cluster."""

import json
import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.transport.memory_network import TICK, LivenessTestCase, Node, Socket
from uring.client import Client
from uring.client.transport.members import ADDRESSES_MAX, Following, Members
from uring.core.recipes.known_cluster import KnownCluster, digest_of
from uring.errors import Unauthorized, Unavailable
from uring.utils.runtime.errors import unreachable

OURS, OTHER = "aa" * 16, "bb" * 16
HTTP = b"HTTP/1.1 %d Status\r\nContent-Length: %d\r\n\r\n%b"


class Member(Node):
    def __init__(self, clock):
        super().__init__(clock)
        self.cluster, self.addresses = OURS, ["a:1", "b:1", "c:1"]
        self.is_down = self.is_removed = self.is_leaderless = False
        self.rejected_token = None
        self.requests = []

    async def connect(self, endpoint, receiver, timeout):
        if self.is_down:
            raise unreachable(endpoint, ConnectionRefusedError())
        self.sockets.append(MemberSocket(self, receiver))
        return self.sockets[-1]

    def go_down(self):
        self.is_down = True
        for socket in self.sockets:
            socket.close()

    @property
    def refusal(self):
        return "not_member" if self.is_removed else "no_leader" if self.is_leaderless else None


class MemberSocket(Socket):
    def respond(self, request):
        node = self.node
        node.requests.append(request)
        if request.startswith(b"GET / "):
            about = {"cluster_digest": digest_of(node.cluster), "has_leader": not node.refusal}
            self.reply(200, about | ({"ask": node.addresses} if node.is_removed else {}))
        elif b"Uring-Cluster: " + OURS.encode() in request and node.cluster != OURS:
            self.reply(503, {"code": "other_cluster"})
        elif node.rejected_token and node.rejected_token in request:
            self.reply(401, {"code": "unauthorized"})
        elif node.is_removed:
            node.clock.callLater(node.commit_seconds, self.reply, 503, {"code": "not_member"})
        else:
            super().respond(request)

    def reply(self, status, data):
        body = json.dumps(data).encode()
        self.send(HTTP % (status, len(body), body))

    def send(self, data):
        if data.startswith(b"HTTP/1.1 101"):
            addresses = ",".join(self.node.addresses)
            more = f"Uring-Cluster: {self.node.cluster}\r\nUring-Addresses: {addresses}\r\n\r\n"
            data = data[:-2] + more.encode()
        super().send(data)

    def carry_out(self, name, rid):
        if code := self.node.refusal:
            self.say({"rid": rid, "code": 503, "data": None, "error": {"code": code}})
        else:
            super().carry_out(name, rid)


class Witness:
    def members_changed(self, members):
        self.endpoints = members.endpoints


class FollowingTests(LivenessTestCase):
    def setUp(self):
        super().setUp()
        self.nodes = self.a, self.b, self.c, self.d = [Member(self.clock) for _ in range(4)]

    def connected(self, endpoints="http://a:1", **options):
        return super().connected(endpoints, token="ID.SECRET", **options)

    def assert_fails(self, client, kind=Unavailable):
        putting = Deferred.fromCoroutine(client.put("k", "v"))
        self.wait(12)
        return self.failureResultOf(putting, kind).value

    def assert_got_nothing(self, node):
        self.assertTrue(node.requests)
        for request in node.requests:
            self.assertTrue(request.startswith(b"GET / "), request)
            self.assertNotIn(b"SECRET", request)
            self.assertNotIn(OURS.encode(), request)

    def test_no_member_is_contacted_while_an_endpoint_works(self):
        client = self.connected()
        self.a.sockets[0].close()
        self.within(0.3, client.put("k", "v"))
        self.wait(20)
        self.assertEqual(self.b.requests + self.c.requests, [])

    def test_a_member_is_used_however_the_endpoint_fails(self):
        for fault in ("is_stopped", "is_removed", "is_leaderless", "is_down"):
            self.setUp()
            client = self.connected()
            self.a.go_down() if fault == "is_down" else setattr(self.a, fault, True)
            self.within(2.2, client.put("k", "v"))
            self.assertEqual((client.address, self.b.commands[-1]), ("b:1", "Put"), fault)

    def test_a_watch_alone_moves_to_a_member(self):
        client = self.client("a:1")
        self.watch(client)
        self.a.go_down()
        self.wait(1)
        self.assertEqual(self.b.commands, ["Watch"])

    def test_a_client_that_does_not_wait_for_its_endpoints_still_tries_the_members(self):
        client = self.connected(wait_for_ready=False)
        self.a.go_down()
        self.wait(TICK)
        self.within(0.5, client.put("k", "v"))

    def test_a_client_without_retries_stays_with_its_endpoints(self):
        client = self.connected(retry=False)
        self.a.go_down()
        self.wait(TICK)
        self.assert_fails(client)
        self.assertEqual(self.b.requests, [])

    def test_an_idle_client_learns_of_members_that_were_added_after_it_connected(self):
        client = self.connected()
        self.a.sockets[0].say({"Addresses": {"members": ["d:1"]}})
        for node in (self.a, self.b, self.c):
            node.go_down()
        self.wait(TICK)
        self.within(1, client.put("k", "v"))
        self.assertEqual(client.address, "d:1")

    def test_an_address_that_a_member_stops_listing_gets_nothing_although_its_id_matches(self):
        client = self.connected()
        witness = Witness()
        client._context.transport.members.listeners[witness] = None
        self.a.sockets[0].say({"Addresses": {"members": ["d:1"]}})
        self.a.go_down()
        self.d.go_down()
        self.wait(TICK)
        self.assert_fails(client)
        self.assertEqual((self.b.requests + self.c.requests, witness.endpoints), ([], ["d:1"]))
        self.a.is_down = False  # the client's own endpoint stays
        self.within(1, client.put("k", "v"))

    def test_a_removed_node_cannot_make_the_client_forget_a_member(self):
        client = self.connected()
        self.a.is_removed, self.a.addresses = True, ["d:1"]
        self.b.is_down = self.c.is_down = self.d.is_down = True
        self.assert_fails(client)
        self.b.is_down = False
        self.within(2, client.put("k", "v"))

    def test_a_removed_node_cannot_bring_a_dropped_address_back(self):
        client = self.connected()
        self.a.sockets[0].say({"Addresses": {"members": ["d:1"]}})
        self.a.is_removed = self.d.is_down = True
        self.assert_fails(client)
        self.assertEqual(self.b.requests + self.c.requests, [])

    def test_a_members_refusal_of_the_token_fails_the_call_however_the_endpoint_fails(self):
        for fault in ("is_stopped", "is_down"):
            self.setUp()
            client = self.connected()
            self.b.rejected_token = self.c.rejected_token = b"SECRET"
            self.a.go_down()
            self.a.is_down = False
            setattr(self.a, fault, True)
            self.wait(TICK)
            putting = Deferred.fromCoroutine(client.put("k", "v"))
            self.wait(1)
            self.failureResultOf(putting, Unauthorized)
            self.b.rejected_token = self.c.rejected_token = None
            self.within(2, client.put("k", "v"))

    def test_a_members_refusal_makes_the_client_read_its_token_file_again(self):
        file = Path(self.mktemp())
        file.write_text("ID.SECRET")
        with patch.dict(os.environ, URING_TOKEN_FILE=str(file)):
            client = super().connected("http://a:1")
        self.b.rejected_token = self.c.rejected_token = b"SECRET"
        self.a.go_down()
        self.wait(TICK)
        file.write_text("ID.SUCCESSOR")
        self.within(4, client.put("k", "v"))

    def test_a_new_client_follows_a_chain_of_removed_nodes(self):
        self.a.is_removed = self.b.is_removed = True
        self.a.addresses, self.b.addresses = ["b:1"], ["d:1"]
        client = self.client("http://a:1", token="ID.SECRET")
        self.within(1, client.put("k", "v"))
        self.assertEqual(client.address, "d:1")
        self.assert_got_nothing(self.b)

    def test_the_error_names_the_removal_if_no_successor_answers(self):
        self.a.is_removed = True
        self.a.commit_seconds = 0.3  # so that the last attempt is cut short
        self.b.is_down = self.c.is_down = True
        for timeout in (1, 1.1, 1.2, 1.3, 1.4):
            error = self.assert_fails(self.client("a:1", timeout=timeout))
            self.assertEqual(error.code, "not_member", timeout)

    def test_another_cluster_at_a_learned_address_gets_no_token_and_no_request(self):
        client = self.connected()
        self.b.cluster = self.c.cluster = OTHER
        self.a.go_down()
        self.wait(TICK)
        self.assert_fails(client)
        self.assert_got_nothing(self.b)
        self.assertEqual(client._context.transport.cluster.generation, 0)

    def test_an_address_that_changes_hands_while_it_is_in_use_gets_nothing_more(self):
        for call in (Client.status, Client.connect_websocket):
            self.setUp()
            client = self.connected()
            self.a.go_down()
            self.c.is_down = True
            self.within(1, client.put("k", "v"))
            self.b.cluster, self.b.requests = OTHER, []  # without closing the connection
            calling = Deferred.fromCoroutine(call(client))
            self.wait(12)
            self.failureResultOf(calling, Unavailable)
            self.assert_got_nothing(self.b)

    def test_an_endpoint_whose_member_was_removed_cannot_lead_to_another_cluster(self):
        client = self.connected()
        self.b.addresses, self.c.is_down = ["b:1"], True
        self.a.go_down()
        self.within(1, client.put("k", "v"))
        self.a.cluster, self.a.is_down, self.a.requests = OTHER, False, []
        self.b.go_down()
        self.wait(TICK)
        self.assert_fails(client)
        self.assert_got_nothing(self.a)
        self.b.is_down = False
        self.within(1, client.put("k", "v"))

    def test_the_error_of_an_outage_names_the_current_members(self):
        client = self.connected()
        self.a.sockets[0].say({"Addresses": {"members": ["d:1"]}})
        for node in self.nodes:
            node.go_down()
        self.wait(TICK)
        self.assertIn("the members at d:1 have failed too", str(self.assert_fails(client)))

    def test_a_leftover_member_does_not_keep_the_client_from_a_restored_cluster(self):
        client = self.connected()
        self.b.is_leaderless = self.c.is_leaderless = True
        self.a.cluster, self.a.addresses = OTHER, ["a:1"]
        self.a.sockets[0].close()
        self.wait(TICK)
        self.within(3, client.get("k"))
        self.assert_got_nothing(self.b)
        self.b.is_leaderless, self.b.requests = False, []
        self.a.go_down()
        self.wait(TICK)
        self.assert_fails(client)
        self.assertEqual(self.b.requests, [])

    def test_unreachable_members_do_not_slow_a_failover(self):
        def seconds_for_failover(addresses):
            self.setUp()
            self.a.addresses = self.b.addresses = addresses
            self.c.is_stopped = self.d.is_stopped = True
            client = self.connected("http://a:1,http://b:1")
            self.a.go_down()
            self.b.is_down = True
            self.clock.callLater(1, setattr, self.b, "is_down", False)
            self.wait(TICK)
            putting = Deferred.fromCoroutine(client.put("k", "v"))
            while not putting.called:
                self.wait(TICK)
            self.successResultOf(putting)
            return self.clock.seconds()

        self.assertEqual(seconds_for_failover(["c:1", "d:1", "hung:1"]), seconds_for_failover([]))

    def test_closing_the_client_ends_its_search_among_the_members(self):
        client = self.connected()
        self.b.is_stopped = self.c.is_stopped = True
        self.a.go_down()
        self.wait(TICK)
        self.assert_fails(client)
        self.within(2, client.close())
        self.assertEqual(self.clock.getDelayedCalls(), [])


class AddressTests(SynchronousTestCase):
    def learned(self, endpoint, address="10.0.0.2:1", **options):
        transport = Client(endpoint, reactor=Clock(), **options)._context.transport
        transport.members.learn(transport.endpoint, "digest", [address])
        return transport.members.endpoints

    def test_an_address_inherits_the_scheme_of_its_source(self):
        for source, expected in (
            ("https://127.0.0.1:1", "https://10.0.0.2:1"),
            ("10.0.0.1:1", "https://10.0.0.2:1"),
            ("http://10.0.0.1:1", "10.0.0.2:1"),
            ("http://127.0.0.1:1", "10.0.0.2:1"),
        ):
            self.assertEqual(self.learned(source, token="ID.SECRET"), [expected], source)

    def test_a_token_for_loopback_does_not_cross_the_network_unencrypted(self):
        self.assertEqual(self.learned("127.0.0.1:1", token="ID.SECRET"), ["https://10.0.0.2:1"])
        self.assertEqual(self.learned("127.0.0.1:1"), ["10.0.0.2:1"])

    def test_a_node_cannot_choose_the_scheme_or_name_anything_but_an_address(self):
        for address in ("http://10.0.0.2:1", "", "a b:1", "a:1/x", None):
            for source in ("https://a:1", "127.0.0.1:1"):
                self.assertEqual(self.learned(source, address, token="ID.SECRET"), [], address)

    def test_only_the_newest_addresses_of_the_known_cluster_are_kept(self):
        cluster = KnownCluster(None, 1)
        cluster.answered(0, OURS)
        members = Members(cluster, Following(has_credentials=False))
        members.learn("a:1", digest_of(OTHER), ["x:1"])
        self.assertEqual(members.endpoints, [])
        for port in range(1, 100):
            members.learn("a:1", digest_of(OURS), [f"b:{port}"], is_current=False)
        self.assertEqual((members.endpoints[0], len(members.endpoints)), ("b:99", ADDRESSES_MAX))

    def test_an_address_must_show_both_the_learned_and_the_known_cluster(self):
        ours, other = digest_of(OURS), digest_of(OTHER)
        for learned, known, shown in (("", "", ""), (ours, "", other), (other, OURS, other)):
            cluster = KnownCluster(None, 1)
            members = Members(cluster, Following(has_credentials=False))
            members.learn("a:1", learned, ["b:1"])
            self.assertEqual(members.endpoints, ["b:1"] if learned else [])
            cluster.answered(0, known)
            answer = SimpleNamespace(data={"cluster_digest": shown, "has_leader": True})
            self.assertRaises(Unavailable, members.verify, "b:1", answer)
