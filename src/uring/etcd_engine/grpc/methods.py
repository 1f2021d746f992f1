"""The gRPC methods of etcd's API that uring calls."""

from attrs import frozen
from google.protobuf.message import DecodeError

from uring.core.etcd_protocol import messages as m
from uring.etcd_engine.grpc.errors import CallFailed, Kind


@frozen
class Method[R: m.Response]:
    name: str
    response: type[R]
    is_read: bool = False
    """Whether the method has no side effects, so that it is always safe to retry."""
    has_header: bool = True
    """Whether the method's response has a header in all versions of etcd."""
    is_stream: bool = False
    """Whether the method takes a stream of requests.

    If so, the client keeps its side of the stream open until the response arrives, because etcd's
    gRPC proxy treats a half-close as the end of the call.
    """

    def parse(self, messages: list[bytes]) -> R:
        """Decode the first of a call's response messages.  Raise CallFailed if it is not etcd's."""
        try:
            response = self.response.FromString(messages[0])
        except IndexError, DecodeError:
            response = None
        if response is None or (self.has_header and not response.HasField("header")):
            raise CallFailed("it does not respond like etcd", Kind.IN_DOUBT)
        return response


RANGE = Method("KV/Range", m.RangeResponse, is_read=True)
TXN = Method("KV/Txn", m.TxnResponse)
READING_TXN = Method("KV/Txn", m.TxnResponse, is_read=True)
WATCH = Method("Watch/Watch", m.WatchResponse, is_read=True, is_stream=True)
GRANT = Method("Lease/LeaseGrant", m.LeaseGrantResponse)
REVOKE = Method("Lease/LeaseRevoke", m.Response)
KEEP_ALIVE = Method("Lease/LeaseKeepAlive", m.LeaseKeepAliveResponse, is_stream=True)
TIME_TO_LIVE = Method("Lease/LeaseTimeToLive", m.LeaseTimeToLiveResponse, is_read=True)
LEASES = Method("Lease/LeaseLeases", m.LeaseLeasesResponse, is_read=True)
STATUS = Method("Maintenance/Status", m.StatusResponse, is_read=True)
LIST_ALARMS = Method("Maintenance/Alarm", m.AlarmResponse, is_read=True, has_header=False)
RAISE_REVISION = Method("Maintenance/RaiseRevision", m.Response)
AUTHENTICATE = Method("Auth/Authenticate", m.AuthenticateResponse, is_read=True)
