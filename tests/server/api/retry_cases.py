"""A request that takes effect, for each route and WebSocket command that can change something."""

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from tests.server.api.entrances import (
    FREE_LEASE,
    LEASE,
    LEASE_OF_A,
    LEASE_OF_B,
    LOCK_LEASE,
    USERS,
)
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.state import Memory, RingState
from uring.request_handlers.timers.actions import FIRST_PAGE

ORIGINAL = "the original reply"


class Current(NamedTuple):
    """The data that a GET of ``path`` returns."""

    path: str


class Case(NamedTuple):
    body: Any = None
    retry: Any = ORIGINAL
    """The data of a retry's reply after the effect was undone, or the status of its error."""
    path: str = ""
    """By default, the route's path with the usual names."""
    prepare: Callable[[Any], Any] = lambda cluster: None
    """Changes the cluster beforehand.  It may return further fields for the body."""


def after(request, body=None):
    def prepare(cluster):
        cluster.do(request, body)

    return prepare


def plan(path, **change):
    return lambda cluster: {"plan": cluster.do(f"POST {path}/plan", change)["plan"]}


def without_mring(cluster):
    stored, *rest = cluster.data()
    cluster.go_back_to(({key: it for key, it in stored.items() if b"/mring/" not in key}, *rest))


def second_worker(cluster):
    cluster.do(f"POST {USERS}/worker/join", cluster.ring_worker("b", LEASE_OF_B))


def plan_for_two_workers(cluster):
    second_worker(cluster)
    return plan(USERS, weights={"b": 3})(cluster)


def any_commit(cluster):
    cluster.make_ring_writable()


def ring_state(cluster):
    return msgspec.convert(cluster.do(f"GET {USERS}/state"), RingState)


def backup(cluster):
    any_commit(cluster)
    return {"backup": "b", "size": 8, "lineages": sorted(ring_state(cluster).lineages)}


def served_vnode(cluster):
    vnode = ring_state(cluster).vnodes[0]
    cluster.do(f"POST {USERS}/worker/begin", {**A, "vnodes": [[0, vnode.generation]]})
    progress = {**A, "missing": [], "settled": vnode.token, "can_load": True}
    cluster.do(f"POST {USERS}/worker/announce", progress)
    return backup(cluster) | {"vnode": 0, "token": vnode.token, "manifest": 1}


def foreign_directory(cluster):
    served_vnode(cluster)
    memory = Memory("another/cluster", 1, 8, True, ())
    attempt = {"count": 1, "ids": ["0" * 16, "1" * 16], "last_endpoint": "elsewhere:1"}
    fields = cluster.ring_worker("b", LEASE_OF_B, memory=memory, attempt=attempt)
    assert "refusal" in cluster.do(f"POST {USERS}/worker/join", fields)
    return {"worker": "b", "id": "1" * 16}


def new_token(cluster):
    token = cluster.do("POST /tokens", {"role": "admin"})
    cluster.headers = {"Authorization": f"Bearer {token['token']}"}
    cluster.names["/tokens/{id}"] = "/tokens/" + cluster.do("POST /tokens", {"role": "read"})["id"]


def join_mring(cluster, name):
    return cluster.do("MRing Join", {"node": name, "instance": name, "address": "host:1"})


def dead_mring_worker(cluster):
    cluster.do(f"DELETE /lease/{join_mring(cluster, 'n1')['lease']}")


def handoff(cluster):
    without_mring(cluster)
    cluster.do("POST /mring", {"size": 8, "strategy": "continuous"})
    sender, receiver = join_mring(cluster, "w1"), join_mring(cluster, "w2")
    return {"vnode": 7, "lease": sender["lease"], "joined": receiver["revision"]}


def restarting_worker(cluster):
    cluster.store({"partitions/jobs/stopped/old": '{"worker":7}'})


A = {"worker": "a", "lease": LEASE_OF_A}
NODES = Current("/mring/node")
NODES_OF_USERS = Current(f"{USERS}/node")
PARTITIONS = Current("/partitions/jobs")
AGAIN = {"count": 0, "cursor": FIRST_PAGE}
PUT = {"then": [{"Put": {"key": "k", "store": "w"}}]}
MEMBER = {"address": "127.0.0.1:8083"}
PARTIES = {"sender": "a", "sender_lease": LEASE_OF_A, "receiver": "b", "receiver_lease": LEASE_OF_B}
STOP_A = after(f"DELETE /lease/{LEASE_OF_A}")

CASES = {
    **{
        name: case
        for root in ("kv", "data")
        for name, case in {
            f"POST /{root}/{{key}}": Case({"value": "w"}),
            f"PUT /{root}/{{key}}": Case("w"),
            f"DELETE /{root}/{{key}}": Case(),
            f"POST /{root}/{{key}}/cas": Case({"check": "v", "store": "w"}),
        }.items()
    },
    "DELETE /kv": Case(None, {"deleted": 0, "more": True}, "/kv?prefix=cart/&limit=2"),
    "POST /txn": Case(PUT),
    "POST /lease": Case({"ttl": 5}),
    "DELETE /lease/{id}": Case(path=f"/lease/{LEASE}"),
    "POST /locks/break": Case({"name": "jobs"}, {"name": "jobs", "holders": [], "waiters": []}),
    "POST /mring": Case({"size": 8}, prepare=without_mring),
    "POST /mring/node": Case({"node": "n3"}, NODES),
    "DELETE /mring/node/{name}": Case(None, NODES, "/mring/node/n1"),
    "POST /mring/commit": Case({}, NODES, prepare=plan("/mring", add=["n3"])),
    "POST /mring/abandon": Case({"node": "n1"}, {"vnodes": 0}, prepare=dead_mring_worker),
    "POST /rings/{name}": Case({"size": 8}, path="/rings/new"),
    "POST /rings/{name}/node": Case({"node": "n3"}, NODES, "/rings/mring/node"),
    "DELETE /rings/{name}/node/{worker}": Case(None, NODES_OF_USERS, prepare=second_worker),
    "POST /rings/{name}/commit": Case({}, NODES_OF_USERS, prepare=plan_for_two_workers),
    "POST /rings/{name}/abandon": Case({"worker": "a"}, {"vnodes": 0}, prepare=STOP_A),
    "POST /rings/{name}/recover": Case({}, {"suspended": 0}, prepare=any_commit),
    "POST /rings/{name}/load": Case({}, {"ordered": []}, prepare=backup),
    "POST /rings/{name}/rollback": Case({}, {"ordered": []}, prepare=served_vnode),
    "POST /rings/{name}/cancel-rollback": Case({"vnode": 0, "token": 1}, prepare=any_commit),
    "POST /rings/{name}/start-empty": Case({"vnodes": [0]}, {"empty": []}, prepare=any_commit),
    "POST /rings/{name}/accept": Case({}, prepare=foreign_directory),
    "POST /rings/{name}/dismiss": Case({}, prepare=foreign_directory),
    "POST /rings/{name}/discard": Case({"worker": "a"}, prepare=any_commit),
    "POST /rings/{name}/upgrade": Case({"prepare": True}, prepare=any_commit),
    "POST /rings/{name}/delete": Case({}, prepare=STOP_A),
    "POST /rings/{name}/worker/join": Case(
        {}, 503, prepare=lambda cluster: cluster.ring_worker("b", LEASE_OF_B)
    ),
    "POST /rings/{name}/worker/leave": Case(
        {"worker": "b", "instance": "b", "lease": LEASE_OF_B}, {"left": False}, "", second_worker
    ),
    "POST /rings/{name}/worker/begin": Case({**A, "vnodes": []}, prepare=any_commit),
    "POST /rings/{name}/worker/loaded": Case({**A, "vnodes": []}, prepare=any_commit),
    "POST /rings/{name}/worker/commit": Case(
        {"parties": PARTIES, "vnodes": [], "transfer": "t"},
        prepare=lambda cluster: second_worker(cluster) or any_commit(cluster),
    ),
    "POST /rings/{name}/worker/copies": Case(A, prepare=any_commit),
    "POST /rings/{name}/worker/announce": Case({**A, "missing": [], "settled": 99}),
    "POST /rings/{name}/worker/report": Case(
        {**A, "epoch": 0, "marks": [[8, CopyState()]]}, prepare=any_commit
    ),
    "POST /partitions/{name}/drain": Case({"worker": "w"}, PARTITIONS),
    "POST /partitions/{name}/undrain": Case(
        {"worker": "w"}, PARTITIONS, prepare=after("POST /partitions/jobs/drain", {"worker": "w"})
    ),
    "POST /partitions/{name}/pause": Case({"partitions": [1]}, PARTITIONS),
    "POST /partitions/{name}/resume": Case(
        {"partitions": [1]},
        PARTITIONS,
        prepare=after("POST /partitions/jobs/pause", {"partitions": [1]}),
    ),
    "POST /partitions/{name}/end-wait": Case({"worker": "old"}, PARTITIONS, "", restarting_worker),
    "POST /assignments/{name}/add": Case({"item": "new"}),
    "POST /assignments/{name}/remove": Case({"item": "acme"}),
    "POST /schedules/{name}/pause": Case(),
    "POST /schedules/{name}/resume": Case(prepare=after("POST /schedules/nightly/pause")),
    "POST /schedules/{name}/trigger": Case(),
    "POST /timers/{name}/set": Case({"timer": "b", "after": 5}, {"name": "b", "due": None}),
    "POST /timers/{name}/trigger": Case({"timer": "a"}),
    "POST /timers/{name}/retry": Case({"timer": "failed"}),
    "POST /timers/{name}/cancel": Case({"timer": "a"}),
    "POST /timers/{name}/pause": Case(),
    "POST /timers/{name}/resume": Case(prepare=after("POST /timers/mail/pause")),
    "POST /timers/{name}/cancel-many": Case({"prefix": ""}, AGAIN),
    "POST /timers/{name}/retry-failed": Case({}, AGAIN),
    **{
        name: case
        for root in ("node", "uring")
        for name, case in {
            f"POST /{root}/{{id}}": Case(MEMBER, 409, f"/{root}/3"),
            f"DELETE /{root}/{{id}}": Case(None, 409, f"/{root}/2"),
        }.items()
    },
    "POST /leader/{id}": Case(None, 409, "/leader/2"),
    "POST /revision/raise": Case(),
    "POST /tokens": Case({"role": "read"}, 504, prepare=new_token),
    "DELETE /tokens/{id}": Case(prepare=new_token),
    "KV Put": Case({"key": "k", "store": "w"}),
    "KV Delete": Case({"key": "k"}),
    "KV Cas": Case({"key": "k", "check": "v", "store": "w"}),
    "KV Txn": Case(PUT),
    "KV DeletePrefix": Case({"prefix": "cart/"}, {"deleted": 0, "more": False}),
    "KV Grant": Case({"ttl": 5}),
    "KV Revoke": Case({"lease": LEASE}),
    "MRing SetSize": Case({"size": 8, "ring": "new"}),
    "MRing AddNode": Case({"node": "n3"}, NODES),
    "MRing RemoveNode": Case({"node": "n1"}, NODES),
    "MRing Commit": Case({}, NODES, prepare=plan("/mring", add=["n3"])),
    "MRing Abandon": Case({"node": "n1"}, {"vnodes": 0}, prepare=dead_mring_worker),
    "MRing Join": Case({"node": "w", "instance": "i", "address": "host:1"}, 409),
    "MRing FinishHandoff": Case({}, Current("/mring/vnode/7"), prepare=handoff),
    "MRing RecoverRing": Case({"ring": "users"}, {"suspended": 0}, prepare=any_commit),
    "URing AddNode": Case({"id": 3, **MEMBER}, 409),
    "URing RemoveNode": Case({"id": 2}, 409),
    "URing TransferLeader": Case({"id": 2}, 409),
}

WITHOUT_KEYS = {
    "POST /kv": Case([{"Put": {"key": "k", "store": "w"}}]),
    "POST /rate-limits/{name}/acquire": Case({"rate": 1}),
    "POST /rate-limits/{name}/pause": Case({"seconds": 5}),
    "KV Unlock": Case({"name": "jobs", "lease": LOCK_LEASE, "token": 1}),
    "Work Join": Case({"partitions": "jobs", "lease": FREE_LEASE}),
    "Work Stopped": Case({"join": 1, "partition": 0, "token": 1}),
    "Work Leave": Case({"join": 1}),
    "Work Failed": Case({"join": 1, "partition": 0, "token": 1, "error": "OSError"}),
}
"""The requests that must refuse an idempotency key.  The commands have a lease or token instead."""

HARMLESS = {
    "POST /lease/{id}": Case(path=f"/lease/{LEASE}"),
    "POST /mring/plan": Case({"add": ["n3"]}),
    "POST /rings/{name}/plan": Case({"weights": {"a": 2}}),
    "POST /routers/{name}/secret": Case(),
    "POST /disk/probe": Case(),
}
"""A duplicate renews a lease, previews a change, measures the disk or finds its secret stored."""

EXEMPT = {
    **dict.fromkeys(("KV KeepAlive", "MRing Renew"), "a renewal is harmless"),
    **dict.fromkeys(("KV Holders", "URing GetNodes", "URing GetNode"), "it only reads"),
    **dict.fromkeys(("Control Status", "Control Version", "Control Stamp"), "it only reads"),
    **dict.fromkeys(
        (
            f"Control {it}"
            for it in ["Select", "As", "Auth", "Subscribe", "Unsubscribe", "Watch", "Cancel"]
        ),
        "it changes only its connection",
    ),
    "KV Lock": "undoing it needs a real release, which the node's watch sees; see test_unlock.py",
}
