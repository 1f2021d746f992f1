"""Lets the witness renew and revoke a lease in etcd.

The witness can use only the standard library, and makes few calls, so this is a minimal gRPC
client.  It opens one connection per call, supports only small messages, and does not decode
headers.  A call counts as successful if a response message arrives.
"""

import socket
import struct

TYPE_CHECKING = False  # importing ``typing`` would take longer than all other imports together
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    Connect = Callable[[], socket.socket]

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA = 0
_HEADERS = 1
_RST_STREAM = 3
_SETTINGS = 4
_GOAWAY = 7
_END_STREAM = 1
_ACK = 1
_END_HEADERS = 4
_HEADER, _TERM, _TOKEN, _TTL, _GRANTED_TTL = 1, 4, 2, 3, 4
_CLUSTER_ID = 1
_REVISION = 3
"""The protobuf field numbers in etcd's responses."""
_KEEP_ALIVE = "Lease/LeaseKeepAlive"


class EtcdLease:
    """An etcd lease that the witness renews and revokes.

    ``order`` holds the settings sent by the worker process.  Its ``key`` field names a key that the
    etcd user may read, and its ``login`` field has the credentials if etcd requires them.
    ``cluster`` has the ID of the lease's cluster, and a revision that it has reached.
    """

    def __init__(self, lease: int, order: dict[str, Any], cluster: list[Any] | None = None) -> None:
        self._cluster = cluster
        self._id = b"\x08" + _number(lease)
        # A Range request with ``count_only`` set, so that no value is fetched.
        self._range = _text(1, bytes.fromhex(order["key"])) + b"\x48\x01"
        self._login = order["login"]
        self._token: bytes | None = None if self._login else b""

    def ask(self, method: str, connect: Connect, authority: str) -> int:
        """Renew (POST) or revoke (DELETE) the lease on one etcd member.

        Returns the HTTP status that a uring node would have sent, or 0 if the call failed.  Raises
        OSError on connection errors.
        """

        def call(name: str, request: bytes) -> dict[int, Any] | None:
            with connect() as connection:
                return _call(connection, authority, name, self._token or b"", request)

        if self._token is None:
            found = call("Auth/Authenticate", self._credentials())
            self._token = found.get(_TOKEN, b"") if found else b""  # authentication may be off
        status = 0
        try:
            if self._is_own_cluster(call):
                status = self._renew(call) if method == "POST" else self._revoke(call)
        finally:
            if not status and self._login:
                self._token = None  # the token may have expired, so log in again next time
        return status

    def _credentials(self) -> bytes:
        name, password, file = self._login
        return _text(1, name.encode()) + _text(2, _read(file) if file else password.encode())

    def _is_own_cluster(self, call: Any) -> bool:
        """Return False unless a linearizable read shows that etcd was not replaced or restored."""
        if not self._cluster:
            return True
        expected, revision = self._cluster
        header = _fields((call("KV/Range", self._range) or {}).get(_HEADER, b""))
        is_same = expected in ("", f"{header.get(_CLUSTER_ID, 0):016x}")
        return is_same and header.get(_REVISION, -1) >= revision

    def _renew(self, call: Any) -> int:
        """Renew the lease, and confirm the renewal with a linearizable read in the same term.

        :meth:`uring.etcd_engine.leases.Leases.keep_alive` explains why the read is needed.
        """
        kept = call(_KEEP_ALIVE, self._id)
        # For a missing lease, etcd returns a TTL of 0.  Its gRPC proxy returns -1, which is decoded
        # here as a huge unsigned number.
        if kept is None or not 0 < kept.get(_TTL, 0) < 1 << 63:
            return 0 if kept is None else 404
        read = call("KV/Range", self._range)
        return 200 if read and _term(read) == _term(kept) else 0

    def _revoke(self, call: Any) -> int:
        if call("Lease/LeaseRevoke", self._id) is not None:
            return 200
        found = call("Lease/LeaseTimeToLive", self._id)
        return 404 if found is not None and not found.get(_GRANTED_TTL) else 0


def _read(file: str) -> bytes:
    """Read a password file in the same way as :func:`uring.utils.inputs.files.read_secret`."""
    with open(file, "rb") as opened:
        data = opened.read()
    encoding = "utf-16" if data.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
    return data.decode(encoding).strip("\r\n").encode()


def _term(response: dict[int, Any]) -> int:
    return _fields(response.get(_HEADER, b"")).get(_TERM, 0)  # type: ignore[no-any-return]


def _call(
    connection: socket.socket, authority: str, name: str, token: bytes, request: bytes
) -> dict[int, Any] | None:
    """Make one gRPC call, and return the response's fields, or None if the call fails."""
    headers = {
        b":method": b"POST",
        b":scheme": b"http" if type(connection) is socket.socket else b"https",
        b":path": f"/etcdserverpb.{name}".encode(),
        b":authority": authority.encode(),
        b"content-type": b"application/grpc",
        b"te": b"trailers",
        b"hasleader": b"true",
    } | ({b"token": token} if token else {})
    block = b"".join(b"\0" + _literal(each) + _literal(value) for each, value in headers.items())
    # Leave the keep-alive stream open, because etcd's gRPC proxy does not respond once the client
    # has closed its side.
    ending = 0 if name == _KEEP_ALIVE else _END_STREAM
    connection.sendall(
        _PREFACE
        + _frame(_SETTINGS, 0, 0, b"")
        + _frame(_HEADERS, _END_HEADERS, 1, block)
        + _frame(_DATA, ending, 1, struct.pack(">BL", 0, len(request)) + request)
    )
    data = b""
    with connection.makefile("rb") as frames:
        while len(head := frames.read(9)) == 9 and head[0] == 0:
            payload = frames.read(int.from_bytes(head[:3]))
            kind = head[3]
            flags = head[4]
            data += payload if kind == _DATA else b""
            if len(data) >= 5 + int.from_bytes(data[1:5]):
                return _fields(data[5:])
            if kind == _SETTINGS and not flags & _ACK:
                connection.sendall(_frame(_SETTINGS, _ACK, 0, b""))
            if kind in (_RST_STREAM, _GOAWAY) or (kind == _HEADERS and flags & _END_STREAM):
                break
    return None


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBL", kind, flags, stream) + payload


def _literal(text: bytes) -> bytes:
    """Encode ``text`` as an HPACK string literal (RFC 7541, section 5.2)."""
    return (bytes([len(text)]) if len(text) < 127 else b"\x7f" + _number(len(text) - 127)) + text


def _number(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _number(number >> 7)


def _text(field: int, text: bytes) -> bytes:
    return bytes([field << 3 | 2]) + _number(len(text)) + text


def _fields(message: bytes) -> dict[int, Any]:
    """Decode a protobuf message's integer and string fields, keyed by field number."""
    found: dict[int, Any] = {}
    rest = iter(message)
    for tag in rest:
        number = 0
        for place, byte in enumerate(rest):
            number |= (byte & 127) << 7 * place
            if byte < 128:
                break
        is_text = tag & 7 == 2
        found[tag >> 3] = bytes(next(rest, 0) for _ in range(number % 2**16)) if is_text else number
    return found
