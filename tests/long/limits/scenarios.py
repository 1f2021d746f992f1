"""The largest requests.  Each scenario prepares its state, and yields what is to be measured."""

import json
import math
import os
import subprocess
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from unittest import SkipTest
from urllib.request import Request, urlopen

from attrs import define

from tests.support.etcd import Server
from tests.support.programs import find
from tests.support.requests import request
from tests.support.waiting import wait_until
from uring.core.keyspace.limits import DELETED_KEYS_MAX, LEASE_KEYS_MAX, TXN_CHANGES_MAX
from uring.raft_node.store.state_cache import CACHE_BYTES

MIB = 1 << 20
PATIENCE_SECONDS = 300


def b64(text):
    return b64encode(text if isinstance(text, bytes) else text.encode()).decode()


def prefix(text, **options):
    return {"key": b64(text), "range_end": b64(text[:-1] + chr(ord(text[-1]) + 1)), **options}


def nested(ops):
    groups = [ops[start : start + 128] for start in range(0, len(ops), 128)]
    return [{"request_txn": {"success": group}} for group in groups]


@define
class Target:
    """The node that gets the requests."""

    server: Server
    leases: int

    def post(self, address, path, body, status=200):
        """Return the body of the response.  It is not decoded, because it may be very large."""
        response, data = request(address, "POST", path, json.dumps(body), timeout=PATIENCE_SECONDS)
        if response.status != status:
            raise AssertionError(f"{path}: {response.status} instead of {status}: {data[:300]}")
        return data

    def get(self, path, size=math.inf):
        """Read a response of uring's own API, or its first ``size`` bytes, and discard it."""
        with urlopen(f"http://{self.server.address}{path}", timeout=PATIENCE_SECONDS) as response:
            while size > 0 and (data := response.read1(MIB)):
                size -= len(data)

    def etcd(self, path, body, status=200):
        return self.post(self.server.endpoint, f"/v3/{path}", body, status)

    def commands(self, commands):
        return json.loads(self.post(self.server.address, "/kv", commands))

    def count(self, folder):
        found = json.loads(self.etcd("kv/range", prefix(folder, count_only=True)))
        return int(found.get("count", 0))

    def fill(self, folder, count, size=8, lease=0):
        """Store ``count`` keys."""
        if lease or size > 1000:
            step, value = max(1, min(4000, MIB // size)), b64(os.urandom(size))

            def store(numbers):
                puts = [
                    {"key": b64(f"{folder}{n:07}"), "value": value, "lease": lease} for n in numbers
                ]
                self.etcd("kv/txn", {"success": nested([{"request_put": each} for each in puts])})
        else:
            step = 1000

            def store(numbers):
                puts = [{"Put": {"key": f"{folder}{n:07}", "store": "v" * size}} for n in numbers]
                assert {each["code"] for each in self.commands(puts)} == {201}

        parts = (range(start, min(count, start + step)) for start in range(0, count, step))
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(store, parts))

    def grant(self, count, ttl=3600):
        return [each["data"]["id"] for each in self.commands([{"Grant": {"ttl": ttl}}] * count)]

    def wait_until_empty(self, folder):
        def is_empty():
            time.sleep(0.5)
            return b"kvs" not in self.etcd("kv/range", prefix(folder, limit=1))

        wait_until(is_empty, f"the keys below {folder} stay", PATIENCE_SECONDS)


def reads(node):
    everything = prefix("key/")
    count = {"request_range": {**everything, "count_only": True}}
    oldest = json.loads(node.etcd("kv/range", {"key": b64("a")}))["header"]["revision"]
    age = min(80_000, node.count("key/"))  # each key has taken one revision
    old = {**everything, "limit": 500, "revision": int(oldest) - age}
    yield "count all keys", lambda: node.etcd("kv/range", {**everything, "limit": 1})
    yield "read all keys", lambda: node.etcd("kv/range", everything)
    with suppress(SkipTest):
        command = [find("etcdctl"), "--endpoints", node.server.endpoint, "--command-timeout=300s"]
        command += ["get", "--prefix", "key/", "--write-out=protobuf"]
        run = subprocess.run
        yield "the same by gRPC", lambda: run(command, stdout=subprocess.DEVNULL, check=True)
    last = {**everything, "sort_target": "MOD", "sort_order": "DESCEND", "limit": 1}
    yield "sort all keys", lambda: node.etcd("kv/range", last)
    yield "read the oldest revision", lambda: node.etcd("kv/range", old)
    yield "count 4096 times", lambda: node.etcd("kv/txn", {"success": nested([count] * 4096)})
    # A node caches counts by their first key, so only different ranges exhaust the work budget.
    counts = [
        {"request_range": {**everything, "key": b64(f"key/{n:07}"), "count_only": True}}
        for n in range(4096)
    ]
    yield "count 4096 ranges", lambda: node.etcd("kv/txn", {"success": nested(counts)}, 429)
    ops = [{"request_put": {"key": b64("a")}}, count]
    yield "write and count", lambda: node.etcd("kv/txn", {"success": ops}, 429)
    yield "delete all keys", lambda: node.etcd("kv/deleterange", everything, 400)


def _displace_cache(node):
    """Write so much that the nodes have all earlier values only on their disks."""
    node.fill("filler/", CACHE_BYTES // MIB + 1, MIB)
    time.sleep(3)  # the flush is not part of the next request


def many_keys(node):
    puts = [{"request_put": {"key": b64(f"many/{n}")}} for n in range(TXN_CHANGES_MAX)]
    yield "the most puts", lambda: node.etcd("kv/txn", {"success": nested(puts)})
    for size in (100, 3000):
        folder = f"few-{time.time_ns()}/"
        node.fill(folder, DELETED_KEYS_MAX, size)
        deletion = partial(node.etcd, "kv/deleterange", prefix(folder, prev_kv=True))
        yield f"delete 10,000 keys, {size // 100} MB", deletion
    folder = f"old-{time.time_ns()}/"
    node.fill(folder, DELETED_KEYS_MAX, 3000)
    _displace_cache(node)
    yield "the same from the disk", partial(node.etcd, "kv/deleterange", prefix(folder))
    (lease,) = node.grant(1)
    node.fill(f"leased-{lease}/", LEASE_KEYS_MAX, lease=lease)
    yield "revoke 10,000 keys", lambda: node.etcd("lease/revoke", {"ID": lease})


def watches(node):
    start = {"create_request": prefix("watched/", prev_kv=True)}
    requests = {
        "events": Request(f"http://{node.server.address}/watch?channel=kv&prefix=watched/"),
        "etcd's JSON": Request(f"{node.server.url}/v3/watch", json.dumps(start).encode()),
    }

    def delete(stream):
        node.etcd("kv/deleterange", prefix("watched/"))
        data = stream.read(30_000_000)
        assert len(data) == 30_000_000, f"the watch ends after {len(data)} bytes: {data[-300:]}"

    for name, watch in requests.items():
        node.fill("watched/", DELETED_KEYS_MAX, 3000)
        with urlopen(watch, timeout=PATIENCE_SECONDS) as stream:
            yield f"watch 30 MB as {name}", partial(delete, stream)


def services(node):
    yield "a backup", lambda: node.get("/backup")
    size = 20 * node.count("key/")  # less than the snapshot, after which the watch would wait
    yield "a watch with all keys", lambda: node.get("/watch?channel=kv&snapshot=true", size)
    yield "the hash of all keys", lambda: node.etcd("maintenance/hash", {})
    leases = [each for _ in range(node.leases // 5000) for each in node.grant(1000)]
    for start in range(0, len(leases), 4000):
        locks = [
            {"key": b64(f"lock/{each % 100}/{each:016x}"), "lease": each}
            for each in leases[start : start + 4000]
        ]
        node.etcd("kv/txn", {"success": nested([{"request_put": each} for each in locks])})
    yield "list all leases", lambda: node.etcd("lease/leases", {})
    for path in ("/locks", "/cluster/findings", "/metrics"):
        yield f"GET {path}", lambda path=path: node.get(path)

    def revoke():
        for start in range(0, len(leases), 1000):
            node.commands([{"Revoke": {"lease": each}} for each in leases[start : start + 1000]])

    yield "lists of 1000 revocations", revoke


def large_values(node):
    node.fill("large/", 64, MIB)
    ops = [{"request_put": {"key": b64("a")}}, {"request_range": prefix("large/")}]
    yield "write and read 64 MiB", lambda: node.etcd("kv/txn", {"success": ops})
    node.fill("small/", DELETED_KEYS_MAX, 3000)
    _displace_cache(node)
    yield "the same from the disk", lambda: node.etcd("kv/txn", {"success": ops})
    both = [*ops, {"request_delete_range": prefix("small/")}]
    yield "the same, and delete 30 MB", lambda: node.etcd("kv/txn", {"success": both})
    gets = [{"Get": {"key": f"large/{n % 64:07}"}} for n in range(1024)]
    yield "1024 gets of 1 MiB", lambda: node.commands(gets)
    txn = {"then": gets[:60]}
    yield "a transaction of 60 gets of 1 MiB", lambda: node.post(node.server.address, "/txn", txn)
    half = {"key": b64("large/"), "range_end": b64("large/0000032")}
    yield "delete 32 MiB", lambda: node.etcd("kv/deleterange", half)
    node.fill("large/", 128, MIB)
    deletes = [{"Delete": {"key": f"large/{n:07}"}} for n in range(128)]
    yield "128 deletes of 1 MiB", lambda: node.commands(deletes)
    (lease,) = node.grant(1)
    node.fill("large/", 128, MIB, lease)
    yield "revoke 128 MiB", lambda: node.etcd("lease/revoke", {"ID": lease})
    assert not node.count("large/")


def _leases_that_end_together(node, count, keys, seconds):
    """Grant leases with a deadline after ``seconds``, by which all must be there."""
    deadline = time.monotonic() + seconds
    for start in range(0, count, 1000):
        leases = node.grant(min(1000, count - start), deadline - time.monotonic())
        if keys > 1:
            for lease in leases:
                node.fill(f"held/{lease}/", keys, lease=lease)
        else:
            puts = [{"key": b64(f"held/{lease}"), "lease": lease} for lease in leases]
            node.etcd("kv/txn", {"success": nested([{"request_put": each} for each in puts])})
    time.sleep(max(0, deadline - time.monotonic() - 1))


def many_leases(node):
    _leases_that_end_together(node, node.leases, 1, 10 + node.leases / 2000)
    yield f"{node.leases} leases end", lambda: node.wait_until_empty("held/")


def full_leases(node):
    count = node.leases // 500
    _leases_that_end_together(node, count, 1000, 10 + count / 4)
    yield f"{count} leases of 1000 keys end", lambda: node.wait_until_empty("held/")


SCENARIOS = {
    each.__name__.replace("_", "-"): each
    for each in (reads, many_keys, watches, services, large_values, many_leases, full_leases)
}
KILLING = (many_leases, full_leases)
"""A follower is killed during these, and must serve again soon."""
