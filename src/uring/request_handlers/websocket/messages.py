"""The messages that clients send over the WebSocket.

Each message is an object whose only field is the command's name, as in ``{"Get": {"rid": 1, "key":
"a"}}``.  The ``rid`` is a request ID, which the reply repeats.  A *protocol* is a group of
commands; a client chooses one with Select.
"""

from collections.abc import Iterable
from typing import Any, Literal

import msgspec
from msgspec import Raw, Struct

from uring.core.recipes.locks import NAME_RULE, is_valid_name, lock_key
from uring.errors import BadRequest
from uring.request_handlers import idempotent_tasks, kv
from uring.request_handlers.arguments import (
    Arguments,
    ChangingTask,
    Id,
    IdempotencyKey,
    Key,
    Prefix,
    Revision,
    Stamp,
    Ttl,
    Value,
)
from uring.request_handlers.cluster import members
from uring.request_handlers.encoding.decode import decode
from uring.request_handlers.encoding.values import key_name
from uring.request_handlers.kv import Base64
from uring.request_handlers.prefix_deletion import DeletePrefix
from uring.request_handlers.rings import mring as ring
from uring.request_handlers.rings import named_rings
from uring.request_handlers.websocket.lock_holders import Holders
from uring.request_handlers.websocket.work.messages import Failed, Join, Leave, Stopped

RID_MIN = -(1 << 63)
RID_MAX = (1 << 64) - 1
_FIELDS = dict[str, Raw]

Channel = Literal["kv", "mring", "ring", "uring"]
Protocol = Literal["KV", "Work", "MRing", "URing", "Status", "Version"]


class Version(Arguments, frozen=True):
    pass


class Select(Arguments, frozen=True):
    protocol: Protocol


class As(Arguments, frozen=True):
    """Run a command of another protocol."""

    protocol: Protocol
    cmd: Raw


class Auth(Arguments, frozen=True):
    token: str


class WatchArguments(Arguments, frozen=True):
    """Which changes a client wants to watch.  These are also the parameters of GET /watch."""

    channel: Channel
    prefix: Prefix | None = None
    start: Revision | None = msgspec.field(name="from", default=None)
    snapshot: bool = False
    progress: float = 10.0


class Subscribe(WatchArguments, frozen=True):
    rid: int | None = None


class Unsubscribe(Arguments, frozen=True):
    channel: Channel
    rid: int | None = None
    prefix: Prefix | None = None


class Watch(WatchArguments, frozen=True, kw_only=True):
    """Start a subscription whose messages all carry this rid."""

    rid: int


class _LockKey(Arguments, frozen=True):
    rid: int
    name: Key
    lease: Id

    def key(self) -> bytes:
        """Return the internal name of this client's key in the lock's queue.

        Raises BadRequest if the lock's name is invalid or too long.
        """
        if not is_valid_name(self.name):
            raise BadRequest(f"the name of the lock is not valid: {NAME_RULE}")
        return key_name(lock_key(self.name, self.lease))


class Lock(_LockKey, frozen=True):
    """Join a lock's queue, or resume with ``token``.  With ``ttl``, also grant the lease."""

    ttl: Ttl | None = None
    value: Value | Base64 = ""
    token: Id = 0
    idempotency_key: IdempotencyKey | None = None
    """Keeps a late duplicate from taking the lock again, if the lease has outlived its Unlock."""
    stamp: Stamp | None = None
    shared: bool = False
    """Whether to hold the lock along with others, as far as the limits in the values allow."""


class Unlock(_LockKey, frozen=True):
    """Release the lock, and report whether its key still had ``token``.

    Also revoke the lease, unless another lock or a worker has it too.
    """

    token: Id


class Cancel(Arguments, frozen=True):
    """Stop the messages of a Watch, a Lock or a Join."""

    rid: int


type Commands = dict[str, type[Any]]
"""Maps each command's name to the struct type that decodes its arguments."""


def _with_rid(shapes: Iterable[type[Arguments]]) -> Commands:
    """Derive WebSocket commands from request types by adding the request ID field ``rid``.

    Tasks that write also get the fields ``idempotency_key`` and ``stamp``.  In REST, these two
    values are sent as headers.
    """
    found: Commands = {}
    for shape in shapes:
        name = shape.__name__
        fields = list[Any]([("rid", int)])
        if issubclass(shape, ChangingTask):
            fields += [
                ("idempotency_key", IdempotencyKey | None, None),
                ("stamp", Stamp | None, None),
            ]
        found[name] = msgspec.defstruct(name, fields, bases=(shape,), frozen=True, kw_only=True)
    return found


CONTROL: Commands = {
    **_with_rid((Select, Auth, members.Status, Version, idempotent_tasks.Stamp)),
    **{shape.__name__: shape for shape in (As, Subscribe, Unsubscribe, Watch, Cancel)},
}
"""The commands that are available in every protocol, and before one is selected."""
_NOT_IN_AS = ("As", "Select", "Auth")
_MEMBERS = _with_rid(members.COMMANDS)
_KV: Commands = {
    **_with_rid((*kv.COMMANDS, DeletePrefix, Holders)),
    "Lock": Lock,
    "Unlock": Unlock,
    **CONTROL,
}
PROTOCOLS: dict[Protocol, Commands] = {
    "KV": _KV,
    "Work": {"Join": Join, "Stopped": Stopped, "Leave": Leave, "Failed": Failed, **_KV},
    "MRing": {
        **_with_rid((*ring.COMMANDS, *named_rings.COMMANDS)),
        **CONTROL,
    },
    "URing": {**_MEMBERS, "Members": _MEMBERS["GetNodes"], **CONTROL},
    "Status": {"Get": CONTROL["Status"], **CONTROL},
    "Version": {"Get": CONTROL["Version"], **CONTROL},
}


def check_as(arguments: As) -> Commands:
    """Validate an As message, which wraps one command and names the protocol to run it in.

    Return that protocol's commands.  Raises BadRequest if the command is not allowed inside As.
    """
    name, _ = _split(arguments.cmd)
    if name in _NOT_IN_AS:
        raise BadRequest(
            f"{', '.join(_NOT_IN_AS)} cannot be sent within As; send them as messages of their own"
        )
    return PROTOCOLS[arguments.protocol]


def decode_message(data: bytes | Raw, commands: Commands) -> Any:
    """Decode a message into its command's struct type, which is looked up in ``commands``.

    Raises BadRequest if the command is unknown or the message is invalid.
    """
    name, arguments = _split(data)
    if name not in commands:
        if commands is CONTROL:
            protocol = next((each for each, known in PROTOCOLS.items() if name in known), "KV")
            raise BadRequest(
                f"unknown command {name[:64]!r}: select a protocol first, such as "
                f'{{"Select": {{"rid": 1, "protocol": "{protocol}"}}}}'
            )
        raise BadRequest(f"unknown command {name[:64]!r}; use one of {', '.join(commands)}")
    found = decode(arguments, commands[name])
    rid = getattr(found, "rid", None)
    if rid is not None and not RID_MIN <= rid <= RID_MAX:
        raise BadRequest("rid must be an integer of at most 64 bits")
    return found


def _split(data: bytes | Raw) -> tuple[str, Raw]:
    """Split a message into its command name and undecoded arguments.

    Raises BadRequest unless the message is a JSON object with exactly one field.
    """
    fields = decode(data, _FIELDS)
    if len(fields) != 1:
        raise BadRequest(
            'a command must be an object with one field, such as {"Get": {"rid": 1, "key": "k"}}'
        )
    return next(iter(fields.items()))


class _Labelled(Struct):
    """The fields needed to find the rid of an otherwise invalid message."""

    rid: int | None = None
    cmd: Raw = Raw()


def find_rid(data: bytes | Raw, is_nested: bool = False) -> int | None:
    """Extract the request ID from a rejected message, or return None if it has no valid one."""
    try:
        (fields,) = msgspec.json.decode(data, type=dict[str, _Labelled]).values()
    except msgspec.DecodeError, ValueError, RecursionError:
        return None
    if bytes(fields.cmd) and not is_nested:
        return find_rid(fields.cmd, is_nested=True)
    return fields.rid if fields.rid is not None and RID_MIN <= fields.rid <= RID_MAX else None
