"""All calls of etcd's API, with their names in gRPC and their paths in the JSON API."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from attrs import frozen

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import Message
from uring.core.etcd_protocol.messages import Code
from uring.server.api.etcd import auth, cluster, health, kv, lease, locks, maintenance, ranges
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.maintenance import SnapshotStream
from uring.server.api.etcd.streams import Receiver, Stream
from uring.server.api.etcd.watch import WatchStream

Call: TypeAlias = Callable[[Engine, Any], Awaitable[Message | ranges.LargeRange]]


@frozen
class Method:
    name: str
    """The service and the name of the call."""
    path: str
    """Empty if the call has no JSON form."""
    request: type[Message]
    call: Call | None = None
    """Returns the response to one request; None for :meth:`.Login.authenticate`."""
    is_stream: bool = False
    """Whether a client can send several requests."""
    waits: bool = False
    """Whether the call waits for other clients, and ends when its own client disconnects."""
    changes_members: bool = False
    """Whether the call changes the members first, and then reads them."""
    is_local: bool = False
    """Whether the call is about this node, and is served without a quorum."""
    is_public: bool = False
    """Whether the call needs neither a token nor a quorum."""
    open: Callable[[Engine, Stream], Receiver] | None = None
    """Starts a call whose responses do not answer single requests."""


METHODS = (
    Method("KV/Range", "kv/range", m.RangeRequest, ranges.read_range),
    Method("KV/Put", "kv/put", m.PutRequest, kv.put),
    Method("KV/DeleteRange", "kv/deleterange", m.DeleteRangeRequest, kv.delete_range),
    Method("KV/Txn", "kv/txn", m.TxnRequest, kv.transact),
    Method("KV/Compact", "kv/compaction", m.CompactionRequest, kv.compact),
    Method("Watch/Watch", "watch", m.WatchRequest, is_stream=True, open=WatchStream),
    Method("Lease/LeaseGrant", "lease/grant", m.LeaseGrantRequest, lease.grant),
    Method("Lease/LeaseRevoke", "lease/revoke", m.LeaseRequest, lease.revoke),
    Method("Lease/LeaseKeepAlive", "lease/keepalive", m.LeaseRequest, lease.keep_alive, True),
    Method(
        "Lease/LeaseTimeToLive", "lease/timetolive", m.LeaseTimeToLiveRequest, lease.time_to_live
    ),
    Method("Lease/LeaseLeases", "lease/leases", m.Empty, lease.leases),
    Method(
        "Cluster/MemberList",
        "cluster/member/list",
        m.MemberListRequest,
        cluster.member_list,
        is_local=True,
    ),
    Method(
        "Cluster/MemberAdd",
        "cluster/member/add",
        m.MemberAddRequest,
        cluster.add,
        changes_members=True,
    ),
    Method(
        "Cluster/MemberRemove",
        "cluster/member/remove",
        m.MemberRequest,
        cluster.remove,
        changes_members=True,
    ),
    Method(
        "Cluster/MemberUpdate",
        "cluster/member/update",
        m.MemberUpdateRequest,
        cluster.update_member,
    ),
    Method("Cluster/MemberPromote", "cluster/member/promote", m.MemberRequest, cluster.promote),
    Method("Maintenance/Status", "maintenance/status", m.Empty, maintenance.status, is_local=True),
    Method("Maintenance/Alarm", "maintenance/alarm", m.AlarmRequest, maintenance.alarm),
    Method("Maintenance/Hash", "maintenance/hash", m.HashKVRequest, maintenance.hash_kv),
    Method("Maintenance/HashKV", "maintenance/hashkv", m.HashKVRequest, maintenance.hash_kv),
    Method(
        "Maintenance/Defragment",
        "maintenance/defragment",
        m.Empty,
        maintenance.defragment,
        is_local=True,
    ),
    Method(
        "Maintenance/MoveLeader",
        "maintenance/transfer-leadership",
        m.MoveLeaderRequest,
        maintenance.move_leader,
    ),
    Method(
        "Maintenance/RaiseRevision",
        "maintenance/raise-revision",
        m.RaiseRevisionRequest,
        maintenance.raise_revision,
    ),
    Method(
        "Maintenance/Snapshot", "maintenance/snapshot", m.Empty, is_local=True, open=SnapshotStream
    ),
    Method("Lock/Lock", "lock/lock", m.LockRequest, locks.lock, waits=True),
    Method("Lock/Unlock", "lock/unlock", m.UnlockRequest, locks.unlock),
    Method("Election/Campaign", "election/campaign", m.CampaignRequest, locks.campaign, waits=True),
    Method("Election/Proclaim", "election/proclaim", m.ProclaimRequest, locks.proclaim),
    Method("Election/Leader", "election/leader", m.LeaderRequest, locks.leader),
    Method("Election/Observe", "election/observe", m.LeaderRequest, open=locks.LeaderStream),
    Method("Election/Resign", "election/resign", m.ResignRequest, locks.resign),
    Method("Auth/Authenticate", "auth/authenticate", m.AuthenticateRequest),
    Method("Auth/AuthStatus", "auth/status", m.Empty, auth.status),
    Method("Health/Check", "", m.HealthCheckRequest, health.check, is_public=True),
    Method("Health/Watch", "", m.HealthCheckRequest, is_public=True, open=health.HealthStream),
)

BY_PATH = {f"/v3/{method.path}": method for method in METHODS if method.path}
# Older paths, which etcd still supports.
BY_PATH |= {
    f"/v3/kv/{method.path}": method for method in METHODS if method.path.startswith("lease/")
}
BY_PATH |= {path.replace("/v3/", "/v3beta/"): method for path, method in BY_PATH.items()}
_PACKAGES = {"Lock": "v3lockpb", "Election": "v3electionpb", "Health": "grpc.health.v1"}


def _full_name(method: Method) -> bytes:
    package = _PACKAGES.get(method.name.partition("/")[0], "etcdserverpb")
    return f"/{package}.{method.name}".encode()


BY_NAME = {_full_name(method): method for method in METHODS}


def unsupported(name: str) -> EtcdError:
    """Return the error for a call that is not in the table."""
    text = f"uring does not support {name}"
    if "auth" in name.lower():
        text += ": it has tokens instead of users and roles; use the command `uring token`"
    return EtcdError(Code.UNIMPLEMENTED, text)
