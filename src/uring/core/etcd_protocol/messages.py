"""The protobuf messages of etcd's API, with the names, types and numbers of their fields.

At the end of this module, the protobuf package's classes replace the declarations.  They take only
keyword arguments.  A missing nested message reads as an empty one: ``HasField`` tells them apart.
"""

from collections.abc import Sequence
from enum import IntEnum

from uring.core.etcd_protocol.schema import Declaration, Enum, Unsigned, Unsigned32, message_classes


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


class ResponseHeader(Declaration):
    cluster_id: Unsigned
    member_id: Unsigned
    revision: int
    raft_term: Unsigned


class Response(Declaration):
    """A response that contains only a header.  It is also the base class of other responses."""

    header: ResponseHeader


class Empty(Declaration):
    """A request without fields."""


# -- keys ------------------------------------------------------------------------------------------


class KeyValue(Declaration):
    key: bytes
    create_revision: int
    mod_revision: int
    version: int
    value: bytes
    lease: int


class SortOrder(Enum):
    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(Enum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class RangeRequest(Declaration):
    key: bytes
    range_end: bytes
    limit: int
    revision: int
    sort_order: SortOrder
    sort_target: SortTarget
    serializable: bool
    keys_only: bool
    count_only: bool
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int


class RangeResponse(Response):
    kvs: Sequence[KeyValue]
    more: bool
    count: int


class PutRequest(Declaration):
    key: bytes
    value: bytes
    lease: int
    prev_kv: bool
    ignore_value: bool
    ignore_lease: bool


class PutResponse(Response):
    prev_kv: KeyValue


class DeleteRangeRequest(Declaration):
    key: bytes
    range_end: bytes
    prev_kv: bool


class DeleteRangeResponse(Response):
    deleted: int
    prev_kvs: Sequence[KeyValue]


class Comparison(Enum):
    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class ComparedField(Enum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class Compare(Declaration):
    numbers = {"range_end": 64}

    result: Comparison
    target: ComparedField
    key: bytes
    version: int
    create_revision: int
    mod_revision: int
    value: bytes
    lease: int
    range_end: bytes


class RequestOp(Declaration):
    """One operation in a transaction.  Only one of the fields is set."""

    request_range: RangeRequest
    request_put: PutRequest
    request_delete_range: DeleteRangeRequest
    request_txn: TxnRequest


class TxnRequest(Declaration):
    compare: Sequence[Compare]
    success: Sequence[RequestOp]
    failure: Sequence[RequestOp]


class ResponseOp(Declaration):
    """The result of one operation in a transaction.  Only one of the fields is set."""

    response_range: RangeResponse
    response_put: PutResponse
    response_delete_range: DeleteRangeResponse
    response_txn: TxnResponse


class TxnResponse(Response):
    succeeded: bool
    responses: Sequence[ResponseOp]


class CompactionRequest(Declaration):
    revision: int
    physical: bool


# -- watches ---------------------------------------------------------------------------------------


class Filter(Enum):
    NOPUT = 0
    NODELETE = 1


class WatchCreateRequest(Declaration):
    key: bytes
    range_end: bytes
    start_revision: int
    progress_notify: bool
    filters: Sequence[Filter]
    prev_kv: bool
    watch_id: int
    fragment: bool


class WatchCancelRequest(Declaration):
    watch_id: int


class WatchRequest(Declaration):
    """A request on a watch stream.  Only one of the fields is set."""

    create_request: WatchCreateRequest
    cancel_request: WatchCancelRequest
    progress_request: Empty


class EventType(Enum):
    PUT = 0
    DELETE = 1


class Event(Declaration):
    type: EventType
    kv: KeyValue
    prev_kv: KeyValue


class WatchResponse(Response):
    numbers = {"events": 11}

    watch_id: int
    created: bool
    canceled: bool
    compact_revision: int
    cancel_reason: str
    fragment: bool
    events: Sequence[Event]


# -- leases ----------------------------------------------------------------------------------------


class LeaseGrantRequest(Declaration):
    TTL: int
    ID: int


class LeaseGrantResponse(Response):
    ID: int
    TTL: int
    error: str


class LeaseRequest(Declaration):
    """A request to renew or revoke a lease."""

    ID: int


class LeaseKeepAliveResponse(Response):
    ID: int
    TTL: int


class LeaseTimeToLiveRequest(Declaration):
    ID: int
    keys: bool


class LeaseTimeToLiveResponse(Response):
    ID: int
    TTL: int
    grantedTTL: int
    keys: Sequence[bytes]


class LeaseStatus(Declaration):
    ID: int


class LeaseLeasesResponse(Response):
    leases: Sequence[LeaseStatus]


# -- locks and elections ---------------------------------------------------------------------------


class LockRequest(Declaration):
    name: bytes
    lease: int


class LockResponse(Response):
    key: bytes


class UnlockRequest(Declaration):
    key: bytes


class LeaderKey(Declaration):
    """Identifies an election's winner, which sends it with later requests to prove leadership."""

    name: bytes
    key: bytes
    rev: int
    lease: int


class CampaignRequest(Declaration):
    name: bytes
    lease: int
    value: bytes


class CampaignResponse(Response):
    leader: LeaderKey


class LeaderRequest(Declaration):
    name: bytes


class LeaderResponse(Response):
    kv: KeyValue


class ResignRequest(Declaration):
    leader: LeaderKey


class ProclaimRequest(Declaration):
    leader: LeaderKey
    value: bytes


# -- members ---------------------------------------------------------------------------------------


class Member(Declaration):
    ID: Unsigned
    name: str
    peerURLs: Sequence[str]
    clientURLs: Sequence[str]
    isLearner: bool


class MemberAddRequest(Declaration):
    peerURLs: Sequence[str]
    isLearner: bool


class MemberAddResponse(Response):
    member: Member
    members: Sequence[Member]


class MemberRequest(Declaration):
    """A request to remove or promote a member."""

    ID: Unsigned


class MemberUpdateRequest(Declaration):
    ID: Unsigned
    peerURLs: Sequence[str]


class MemberListRequest(Declaration):
    linearizable: bool


class MembersResponse(Response):
    members: Sequence[Member]


# -- maintenance -----------------------------------------------------------------------------------


class AlarmAction(Enum):
    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class AlarmType(Enum):
    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class AlarmRequest(Declaration):
    action: AlarmAction
    memberID: Unsigned
    alarm: AlarmType


class AlarmMember(Declaration):
    memberID: Unsigned
    alarm: AlarmType


class AlarmResponse(Response):
    alarms: Sequence[AlarmMember]


class StatusResponse(Response):
    numbers = {"dbSizeQuota": 12}

    version: str
    dbSize: int
    leader: Unsigned
    raftIndex: Unsigned
    raftTerm: Unsigned
    raftAppliedIndex: Unsigned
    errors: Sequence[str]
    dbSizeInUse: int
    isLearner: bool
    dbSizeQuota: int


class HashKVRequest(Declaration):
    revision: int


class HashKVResponse(Response):
    hash: Unsigned32
    compact_revision: int


class SnapshotResponse(Response):
    remaining_bytes: Unsigned
    blob: bytes


class MoveLeaderRequest(Declaration):
    targetID: Unsigned


class RaiseRevisionRequest(Declaration):
    """A request to raise the revision.  This is a uring extension that etcd does not have."""

    revision: int


# -- login -----------------------------------------------------------------------------------------


class AuthenticateRequest(Declaration):
    name: str
    password: str


class AuthenticateResponse(Response):
    token: str


class AuthStatusResponse(Response):
    enabled: bool
    authRevision: Unsigned


# -- grpc.health.v1 --------------------------------------------------------------------------------


class HealthCheckRequest(Declaration):
    service: str


class ServingStatus(Enum):
    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


class HealthCheckResponse(Declaration):
    status: ServingStatus


globals().update(message_classes(globals()))


# -- lease IDs have 64 bits: signed in etcd's API, and unsigned in the keyspace --------------------

_ID_END = 1 << 64


def unsigned(lease: int) -> int:
    return lease % _ID_END


def signed(lease: int) -> int:
    return lease - _ID_END if lease >= _ID_END // 2 else lease
