"""Leases behind ``etcd grpc-proxy``, which ends a stream as soon as its requests have ended."""

import socket
import subprocess
from functools import partial

from contrib.cluster import free_ports
from tests.core.engine.base import EtcdTestCase
from tests.selection import slow
from tests.support.etcd import HOST
from tests.support.programs import find
from tests.support.waiting import wait_until
from uring.client.witness.etcd import EtcdLease
from uring.core.engine.requests import write
from uring.core.keyspace.commands import Grant, KeepAlive


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


@slow
class ProxyTests(EtcdTestCase):
    async def setUp(self):
        super().setUp()
        (self.port,) = free_ports(1)
        self.endpoint = f"{HOST}:{self.port}"
        command = [find("etcd"), "grpc-proxy", "start", f"--listen-addr={self.endpoint}"]
        command += [f"--endpoints={self.servers[0].endpoint}", f"--data-dir={self.mktemp()}"]
        proxy = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(proxy.wait)
        self.addCleanup(proxy.kill)
        wait_until(partial(is_listening, self.port), "the proxy")
        self.engine = await self.start_engine(f"etcd://{self.endpoint}/proxy")
        (self.lease,) = await write(self.engine, Grant(60_000))

    async def test_renewal(self):
        """The engine renews a lease, and notices when another program has revoked it."""
        (renewed,) = await write(self.engine, KeepAlive(self.lease.id))
        self.servers[0].call("lease/revoke", ID=self.lease.id)
        (ended,) = await write(self.engine, KeepAlive(self.lease.id))
        self.assertEqual((renewed.alive, ended.alive), (True, False))

    def test_the_witness_renews_and_revokes_a_lease_through_a_proxy(self):
        lease = EtcdLease(self.lease.id, {"key": b"/proxy/".hex(), "login": None})
        connect = partial(socket.create_connection, (HOST, self.port), 30)
        found = [lease.ask(method, connect, self.endpoint) for method in ("POST", "DELETE", "POST")]
        self.assertEqual(found, [200, 200, 404])
