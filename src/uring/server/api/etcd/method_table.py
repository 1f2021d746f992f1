"""The table of etcd RPCs, with their gRPC names and JSON API paths."""

from collections.abc import Awaitable, Callable

from attrs import frozen
from google.protobuf.message import Message

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.messages import Code
from uring.server.api.etcd import auth, cluster, health, kv, lease, locks, maintenance, ranges
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.large_responses import LargeResponse
from uring.server.api.etcd.maintenance import SnapshotStream
from uring.server.api.etcd.streams import Receiver, Stream
from uring.server.api.etcd.watch import WatchStream

type Call = Callable[..., Awaitable[Message | LargeResponse | ranges.LargeRange]]


@frozen
class Method:
    name: str
    """The gRPC name, as ``Service/Method``."""
    path: str
    """The JSON API path under /v3/, or empty if the call is only available through gRPC."""
    request: type[Message]
    call: Call | None = None
    """The handler that returns the response to one request.  It is None for streaming calls, which
    set ``open`` instead, and for Authenticate, which :meth:`.Login.authenticate` handles."""
    is_stream: bool = False
    """Whether the client can send several requests in one call."""
    waits: bool = False
    """Whether the call can block on other clients, as Lock does.  Such a call is cancelled when its
    own client disconnects."""
    scans: bool = False
    """Whether the call can read for a long time.  ``call`` then takes a third argument: a function
    that returns whether the client still waits."""
    changes_members: bool = False
    """Whether the call changes the cluster's membership and then returns the member list.  Such a
    call isn't retried after a "no leader" error, because the change may already have happened."""
    is_local: bool = False
    """Whether the call only concerns this node, and so works without a quorum."""
    is_public: bool = False
    """Whether the call needs neither a token nor a quorum."""
    open: Callable[[Engine, Stream], Receiver] | None = None
    """Creates the receiver for a call that streams its responses, such as Watch."""


METHODS = (
    Method("KV/Range", "kv/range", m.RangeRequest, ranges.read_range, scans=True),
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
# Legacy paths that etcd still supports.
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
    """Return the error for an RPC that uring doesn't implement."""
    text = f"uring does not support {name}"
    if "auth" in name.lower():
        text += ": it has tokens instead of users and roles; use the command `uring token`"
    return EtcdError(Code.UNIMPLEMENTED, text)
