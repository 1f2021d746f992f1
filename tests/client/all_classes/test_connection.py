"""The shared connection: round trips, fail-over, TLS and tokens."""

import os

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.client.all_classes.base import BlockingTestCase, for_all_classes
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client.errors import TlsFailed, TlsNotSpoken, Unreachable, WrongCertificate
from uring.client.transport import failover
from uring.errors import OutcomeUnknown, TlsRequired, Unauthorized


@for_all_classes()
class ConnectionTests:
    def test_one_connection(self):
        """Threads, watches and locks share it."""
        client = self.client
        with client.watch(prefix="a/") as watch, client.lock("jobs", ttl=600):
            puts = [self.in_thread(client.put, f"a/{n}", "x") for n in range(20)]
            revisions = sorted(each.result(WAIT_SECONDS) for each in puts)
            self.assertEqual([next(watch).revision for _ in puts], revisions)
        self.assertEqual(self.relay.connections, 1)

    def test_round_trips(self):
        """A lock takes one to acquire and one to release, and none to be handed over."""
        holder = self.new_client().lock("jobs", ttl=600)
        holder.acquire()
        self.patch(failover, "STAMP_SECONDS", float("inf"))
        self.client.put("connected", "with a stamp")
        before, lock = self.relay.requests, self.client.lock("jobs", ttl=600)
        waiting = self.in_thread(lock.acquire)
        self.wait_until(lambda: self.relay.requests > before)
        holder.release()
        waiting.result(WAIT_SECONDS)
        self.assertEqual(self.relay.requests - before, 1)
        lock.release()
        self.assertEqual(self.relay.requests - before, 2)

    def test_fail_over(self):
        """Calls and watches leave a node that is gone, and one that is silent."""
        silent, good = self.new_relay(), self.new_relay()
        endpoints = f"{self.relay.address},{silent.address}, {good.address}"
        client = self.new_client(endpoints, attempt_timeout=0.3)
        with client.watch(prefix="k") as watch:
            silent.is_silent = True
            self.relay.close()
            revision = client.put("k", "v")
            self.assertEqual((next(watch).revision, client.address), (revision, good.address))

    def test_calls_raise_unreachable_if_no_node_listens(self):
        self.relay.close()
        client = self.new_client(self.relay.address, wait_for_ready=False)
        for call in (lambda: client.put("k", "v"), client.status, client.lock("jobs").acquire):
            self.assertIn("connection refused", str(self.assertRaises(Unreachable, call)))

    def test_without_retry(self):
        """A write whose answer is lost is not sent again."""
        client = self.new_client(self.relay.address, retry=False)
        client.get("connected")
        self.relay.loses_answer = True
        self.assertRaises(OutcomeUnknown, client.put, "k", "v")
        self.assertEqual(client.get("k"), "v")

    def test_endpoints_default_to_the_environment_variable(self):
        self.patch(os, "environ", {**os.environ, "URING_ENDPOINTS": f"http://{self.node},a:1"})
        with self.flavour.client() as client:
            self.assertEqual((client.address, client.get("k")), (self.node, None))

    @slow
    def test_large_transfers(self):
        """A lock is renewed while values that take longer than its TTL go out and come in."""
        self.relay.bytes_per_second = 250_000
        with self.client.lock("jobs", ttl=3):
            self.client.put("large", "x" * 1_000_000)
            self.assertEqual(len(self.client.get("large")), 1_000_000)


class SecureTestCase(BlockingTestCase):
    """The node requires TLS."""

    async def start_node(self):
        authority = Authority.create(self.directory / "authority")
        self.ca, certificate = str(authority.path), authority.issue("node", "localhost")
        self.plain = await super().start_node()
        (port,), key = free_ports(1), certificate.with_suffix(".key")
        endpoint = f"ssl:{port}:interface=127.0.0.1:privateKey={key}:certKey={certificate}"
        # The plain node may have been started in the same folder, with the ID 1.
        self.server(2, port, [], bootstrap=True, options=["-e", endpoint]).start()
        return f"127.0.0.1:{port}"

    def prepare(self):
        self.endpoint = "https://localhost:" + self.node.rpartition(":")[2]
        self.client = self.new_client(self.endpoint, ca=self.ca)


@for_all_classes(base=SecureTestCase)
class SecurityTests:
    @slow
    def test_tls_and_tokens(self):
        large = b"\xff" * 2**20
        self.client.put("k", large)
        for error, endpoint, ca in (
            (TlsFailed, self.endpoint, None),
            (WrongCertificate, f"https://{self.node}", self.ca),
            (TlsNotSpoken, f"https://{self.plain}", self.ca),
            (TlsRequired, self.node, None),
        ):
            self.assertRaises(error, self.new_client(endpoint, ca=ca).get, "k")
        token = self.client.add_token("admin")["token"]
        self.assertRaises(Unauthorized, self.client.get, "k")
        wrong = self.new_client(self.endpoint, ca=self.ca, token=token.partition(".")[0] + ".wrong")
        self.assertRaises(Unauthorized, wrong.get, "k")
        self.patch(os, "environ", {**os.environ, "URING_TOKEN": token, "URING_CA": self.ca})
        with self.new_client(self.endpoint).lock("jobs"):
            self.assertTrue(self.new_client(self.endpoint).get("k") == large)
