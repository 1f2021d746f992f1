"""The commands that can appear in a format 1 log, for decoding its entries."""

from typing import Literal

import msgspec
from msgspec import Struct


class _Fields(Struct, array_like=True, forbid_unknown_fields=True):
    pass


# -- keys ------------------------------------------------------------------------------------------


class Put(_Fields, tag="P"):
    key: str
    value: str


class Delete(_Fields, tag="D"):
    key: str


class Cas(_Fields, tag="C"):
    key: str
    check: str | None
    value: str
    lenient: bool = False
    """If True, a missing key is created regardless of ``check``.  The command also succeeds,
    without writing, if the key already has ``value``."""


class PutOp(_Fields, tag="p"):
    key: str
    value: bytes
    lease: int = 0


class DeleteOp(_Fields, tag="d"):
    key: str


class GetOp(_Fields, tag="g"):
    key: str


Op = PutOp | DeleteOp | GetOp


class Compare(_Fields):
    key: str
    target: Literal["revision", "created", "lease", "value"]
    operator: Literal["=", "!=", "<", ">"]
    operand: int | bytes


class Txn(_Fields, tag="T"):
    compares: list[Compare]
    then: list[Op]
    otherwise: list[Op] = []


KeyCommand = Put | Delete | Cas | Txn


class Once(_Fields, tag="O"):
    key: str
    command: KeyCommand


# -- leases ----------------------------------------------------------------------------------------


class Grant(_Fields, tag="G"):
    ttl_ms: int


class KeepAlive(_Fields, tag="K"):
    lease: int


class Revoke(_Fields, tag="V"):
    lease: int


class Expire(_Fields, tag="E"):
    lease: int
    renewals: int


# -- the ring --------------------------------------------------------------------------------------


class SetSize(_Fields, tag="S"):
    size: int
    strategy: Literal["continuous", "minimal"] = "continuous"
    replicas: int = 1


class AddNode(_Fields, tag="A"):
    node: str
    weight: int = 1
    zone: str = ""


class RemoveNode(_Fields, tag="R"):
    node: str


class NewNode(_Fields):
    name: str
    weight: int = 1
    zone: str = ""


class RingChange(_Fields):
    add: tuple[NewNode, ...] = ()
    remove: tuple[str, ...] = ()
    weights: tuple[tuple[str, int], ...] = ()
    zones: tuple[tuple[str, str], ...] = ()


class CommitPlan(_Fields, tag="mC"):
    revision: int
    change: RingChange
    digest: str


class JoinRing(_Fields, tag="mJ"):
    node: str
    instance: str
    address: str
    ttl_ms: int
    weight: int = 1
    zone: str = ""


class BeginHandoff(_Fields, tag="mB"):
    vnode: int
    lease: int


class FinishHandoff(_Fields, tag="mF"):
    vnode: int
    lease: int
    began: int


class CancelHandoff(_Fields, tag="mX"):
    vnode: int
    lease: int
    began: int


class AbandonNode(_Fields, tag="mA"):
    node: str


class LimitHandoffs(_Fields, tag="mL"):
    per_node: int
    in_all: int


RingCommand = (
    AddNode
    | RemoveNode
    | CommitPlan
    | JoinRing
    | BeginHandoff
    | FinishHandoff
    | CancelHandoff
    | AbandonNode
    | LimitHandoffs
)
"""The commands that take effect only if a ring has been created."""

# -- tokens ----------------------------------------------------------------------------------------


class AddToken(_Fields, tag="tA"):
    id: str
    digest: bytes
    role: Literal["read", "write", "admin"]
    prefixes: tuple[str, ...]
    name: str
    by: str = ""
    """The ID of the token that the command was sent with."""


class RemoveToken(_Fields, tag="tR"):
    id: str
    by: str = ""


class RecoverToken(_Fields, tag="tX"):
    id: str
    digest: bytes


TokenCommand = AddToken | RemoveToken | RecoverToken
Command = (
    KeyCommand | Once | Grant | KeepAlive | Revoke | Expire | SetSize | RingCommand | TokenCommand
)


class Batch(_Fields):
    """The payload of one log entry: a list of commands.

    The other fields are used to detect a batch that was proposed twice.
    """

    proposer: int
    incarnation: int
    sequence: int
    floor: int
    commands: list[Command]


decode_batch = msgspec.msgpack.Decoder(Batch).decode


def has_size(text: str, bytes_max: int) -> bool:
    """Return whether ``text`` is 1 to ``bytes_max`` bytes long in UTF-8."""
    return 0 < len(text.encode()) <= bytes_max
