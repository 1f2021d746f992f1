"""The protobuf messages of etcd's API, with the names, types and numbers of their fields.

``encoding.py`` derives the binary and JSON encodings from these classes.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Literal, TypeAlias

from uring.core.etcd_protocol.encoding import Message, Unsigned, Unsigned32

Order: TypeAlias = Literal["NONE", "ASCEND", "DESCEND"]
Target: TypeAlias = Literal["KEY", "VERSION", "CREATE", "MOD", "VALUE"]
Comparison: TypeAlias = Literal["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]
ComparedField: TypeAlias = Literal["VERSION", "CREATE", "MOD", "VALUE", "LEASE"]
EventType: TypeAlias = Literal["PUT", "DELETE"]
Filter: TypeAlias = Literal["NOPUT", "NODELETE"]
AlarmAction: TypeAlias = Literal["GET", "ACTIVATE", "DEACTIVATE"]
AlarmType: TypeAlias = Literal["NONE", "NOSPACE", "CORRUPT"]


class Code(IntEnum):
    """The gRPC status codes that etcd uses."""

    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class ResponseHeader(Message, frozen=True):
    cluster_id: Unsigned = 0
    member_id: Unsigned = 0
    revision: int = 0
    raft_term: Unsigned = 0


class Response(Message, frozen=True):
    """A response that contains only a header.  It is also the base class of other responses."""

    header: ResponseHeader | None = None


class Empty(Message, frozen=True):
    """A request without fields."""


# -- keys ------------------------------------------------------------------------------------------


class KeyValue(Message, frozen=True):
    key: bytes = b""
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    value: bytes = b""
    lease: int = 0


class RangeRequest(Message, frozen=True):
    key: bytes = b""
    range_end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: Order = "NONE"
    sort_target: Target = "KEY"
    serializable: bool = False
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


class RangeResponse(Response, frozen=True):
    kvs: tuple[KeyValue, ...] = ()
    more: bool = False
    count: int = 0


class PutRequest(Message, frozen=True):
    key: bytes = b""
    value: bytes = b""
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class PutResponse(Response, frozen=True):
    prev_kv: KeyValue | None = None


class DeleteRangeRequest(Message, frozen=True):
    key: bytes = b""
    range_end: bytes = b""
    prev_kv: bool = False


class DeleteRangeResponse(Response, frozen=True):
    deleted: int = 0
    prev_kvs: tuple[KeyValue, ...] = ()


class Compare(Message, frozen=True):
    numbers = {"range_end": 64}

    result: Comparison = "EQUAL"
    target: ComparedField = "VERSION"
    key: bytes = b""
    version: int = 0
    create_revision: int = 0
    mod_revision: int = 0
    value: bytes = b""
    lease: int = 0
    range_end: bytes = b""


class RequestOp(Message, frozen=True):
    """One operation in a transaction.  Only one of the fields is set."""

    request_range: RangeRequest | None = None
    request_put: PutRequest | None = None
    request_delete_range: DeleteRangeRequest | None = None
    request_txn: TxnRequest | None = None


class TxnRequest(Message, frozen=True):
    compare: tuple[Compare, ...] = ()
    success: tuple[RequestOp, ...] = ()
    failure: tuple[RequestOp, ...] = ()


class ResponseOp(Message, frozen=True):
    """The result of one operation in a transaction.  Only one of the fields is set."""

    response_range: RangeResponse | None = None
    response_put: PutResponse | None = None
    response_delete_range: DeleteRangeResponse | None = None
    response_txn: TxnResponse | None = None


class TxnResponse(Response, frozen=True):
    succeeded: bool = False
    responses: tuple[ResponseOp, ...] = ()


class CompactionRequest(Message, frozen=True):
    revision: int = 0
    physical: bool = False


# -- watches ---------------------------------------------------------------------------------------


class WatchCreateRequest(Message, frozen=True):
    key: bytes = b""
    range_end: bytes = b""
    start_revision: int = 0
    progress_notify: bool = False
    filters: tuple[Filter, ...] = ()
    prev_kv: bool = False
    watch_id: int = 0
    fragment: bool = False


class WatchCancelRequest(Message, frozen=True):
    watch_id: int = 0


class WatchRequest(Message, frozen=True):
    """A request on a watch stream.  Only one of the fields is set."""

    create_request: WatchCreateRequest | None = None
    cancel_request: WatchCancelRequest | None = None
    progress_request: Empty | None = None


class Event(Message, frozen=True):
    type: EventType = "PUT"
    kv: KeyValue | None = None
    prev_kv: KeyValue | None = None


class WatchResponse(Response, frozen=True):
    numbers = {"events": 11}

    watch_id: int = 0
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    fragment: bool = False
    events: tuple[Event, ...] = ()


# -- leases ----------------------------------------------------------------------------------------


class LeaseGrantRequest(Message, frozen=True):
    TTL: int = 0
    ID: int = 0


class LeaseGrantResponse(Response, frozen=True):
    ID: int = 0
    TTL: int = 0
    error: str = ""


class LeaseRequest(Message, frozen=True):
    """A request to renew or revoke a lease."""

    ID: int = 0


class LeaseKeepAliveResponse(Response, frozen=True):
    ID: int = 0
    TTL: int = 0


class LeaseTimeToLiveRequest(Message, frozen=True):
    ID: int = 0
    keys: bool = False


class LeaseTimeToLiveResponse(Response, frozen=True):
    ID: int = 0
    TTL: int = 0
    grantedTTL: int = 0
    keys: tuple[bytes, ...] = ()


class LeaseStatus(Message, frozen=True):
    ID: int = 0


class LeaseLeasesResponse(Response, frozen=True):
    leases: tuple[LeaseStatus, ...] = ()


# -- locks and elections ---------------------------------------------------------------------------


class LockRequest(Message, frozen=True):
    name: bytes = b""
    lease: int = 0


class LockResponse(Response, frozen=True):
    key: bytes = b""


class UnlockRequest(Message, frozen=True):
    key: bytes = b""


class LeaderKey(Message, frozen=True):
    """Identifies an election's winner, which sends it with later requests to prove leadership."""

    name: bytes = b""
    key: bytes = b""
    rev: int = 0
    lease: int = 0


class CampaignRequest(Message, frozen=True):
    name: bytes = b""
    lease: int = 0
    value: bytes = b""


class CampaignResponse(Response, frozen=True):
    leader: LeaderKey | None = None


class LeaderRequest(Message, frozen=True):
    name: bytes = b""


class LeaderResponse(Response, frozen=True):
    kv: KeyValue | None = None


class ResignRequest(Message, frozen=True):
    leader: LeaderKey | None = None


class ProclaimRequest(Message, frozen=True):
    leader: LeaderKey | None = None
    value: bytes = b""


# -- members ---------------------------------------------------------------------------------------


class Member(Message, frozen=True):
    ID: Unsigned = 0
    name: str = ""
    peerURLs: tuple[str, ...] = ()
    clientURLs: tuple[str, ...] = ()
    isLearner: bool = False


class MemberAddRequest(Message, frozen=True):
    peerURLs: tuple[str, ...] = ()
    isLearner: bool = False


class MemberAddResponse(Response, frozen=True):
    member: Member | None = None
    members: tuple[Member, ...] = ()


class MemberRequest(Message, frozen=True):
    """A request to remove or promote a member."""

    ID: Unsigned = 0


class MemberUpdateRequest(Message, frozen=True):
    ID: Unsigned = 0
    peerURLs: tuple[str, ...] = ()


class MemberListRequest(Message, frozen=True):
    linearizable: bool = False


class MembersResponse(Response, frozen=True):
    members: tuple[Member, ...] = ()


# -- maintenance -----------------------------------------------------------------------------------


class AlarmRequest(Message, frozen=True):
    action: AlarmAction = "GET"
    memberID: Unsigned = 0
    alarm: AlarmType = "NONE"


class AlarmMember(Message, frozen=True):
    memberID: Unsigned = 0
    alarm: AlarmType = "NONE"


class AlarmResponse(Response, frozen=True):
    alarms: tuple[AlarmMember, ...] = ()


class StatusResponse(Response, frozen=True):
    numbers = {"dbSizeQuota": 12}

    version: str = ""
    dbSize: int = 0
    leader: Unsigned = 0
    raftIndex: Unsigned = 0
    raftTerm: Unsigned = 0
    raftAppliedIndex: Unsigned = 0
    errors: tuple[str, ...] = ()
    dbSizeInUse: int = 0
    isLearner: bool = False
    dbSizeQuota: int = 0


class HashKVRequest(Message, frozen=True):
    revision: int = 0


class HashKVResponse(Response, frozen=True):
    hash: Unsigned32 = 0
    compact_revision: int = 0


class SnapshotResponse(Response, frozen=True):
    remaining_bytes: Unsigned = 0
    blob: bytes = b""


class MoveLeaderRequest(Message, frozen=True):
    targetID: Unsigned = 0


class RaiseRevisionRequest(Message, frozen=True):
    """A request to raise the revision.  This is a uring extension that etcd does not have."""

    revision: int = 0


# -- login -----------------------------------------------------------------------------------------


class AuthenticateRequest(Message, frozen=True):
    name: str = ""
    password: str = ""


class AuthenticateResponse(Response, frozen=True):
    token: str = ""


class AuthStatusResponse(Response, frozen=True):
    enabled: bool = False
    authRevision: Unsigned = 0


# -- grpc.health.v1 --------------------------------------------------------------------------------


class HealthCheckRequest(Message, frozen=True):
    service: str = ""


class HealthCheckResponse(Message, frozen=True):
    status: Literal["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"] = "UNKNOWN"


# -- lease IDs have 64 bits: signed in etcd's API, and unsigned in the keyspace --------------------

_ID_END = 1 << 64


def unsigned(lease: int) -> int:
    return lease % _ID_END


def signed(lease: int) -> int:
    return lease - _ID_END if lease >= _ID_END // 2 else lease
