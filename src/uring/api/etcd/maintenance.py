"""etcd's service Maintenance: the state of one node."""

from __future__ import annotations

from zlib import crc32

from uring.api.etcd.cluster import is_inherited
from uring.api.etcd.errors import BAD_TRANSFEREE
from uring.api.etcd.headers import header
from uring.api.etcd.kv import ALL_KEYS_END
from uring.engine.interface import Engine
from uring.engine.requests import read, write
from uring.errors import NotFound
from uring.etcd_protocol.messages import (
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    Empty,
    HashKVRequest,
    HashKVResponse,
    MoveLeaderRequest,
    Response,
    StatusResponse,
)
from uring.keyspace.commands import DeleteRange, Put, Range
from uring.keyspace.keys import after
from uring.keyspace.records import CLIENT, SYSTEM

_ALARMS = SYSTEM + b"etcd-alarm/"
"""The prefix of the keys with the alarms of clients; the member and the type follow."""
PAGE_BYTES = 256 << 10
"""The size of the records that are read together for a checksum."""
VERSION, CLUSTER_VERSION = "3.5.16", "3.5.0"
"""The versions that are sent to etcd's clients, some of which choose paths and calls by them.
Kubernetes relies on progress notifications from 3.5.13 on."""


async def status(engine: Engine, request: Empty) -> StatusResponse:
    now = engine.status()
    size = int(engine.gauges()["database_bytes"])
    is_learner = any(each["id"] == now["id"] and not each["voter"] for each in now["members"])
    return StatusResponse(
        header(engine),
        version=VERSION,
        dbSize=size,
        leader=now["leader"] or 0,
        raftIndex=now["commit_index"],
        raftTerm=now["term"],
        raftAppliedIndex=now["applied_index"],
        errors=(now["unavailable"],) if now["unavailable"] else (),
        dbSizeInUse=size,
        isLearner=is_learner,
    )


async def alarm(engine: Engine, request: AlarmRequest) -> AlarmResponse:
    """List the alarms, or store or delete the alarm of a client.

    An alarm of a client is only listed.  Nodes raise and end their own alarms by themselves.
    """
    if request.action == "GET":
        return AlarmResponse(header(engine), await _alarms(engine))
    name = b"%b%d/%b" % (_ALARMS, request.memberID, request.alarm.encode())
    is_raised = request.action == "ACTIVATE"
    (result,) = await write(engine, Put(name, b"") if is_raised else DeleteRange(name))
    changed = (
        (AlarmMember(request.memberID, request.alarm),) if is_raised or result.previous else ()
    )
    return AlarmResponse(header(engine), changed)


async def _alarms(engine: Engine) -> tuple[AlarmMember, ...]:
    (stored,) = await read(engine, Range(_ALARMS, after(_ALARMS)))
    found = [
        AlarmMember(member["id"], "NOSPACE")
        for member in engine.cluster()
        if "space" in member.get("fault_codes", ())
    ]
    joins = engine.joins()
    for item in stored.items:
        member, _, kind = item.name.removeprefix(_ALARMS).partition(b"/")
        # Release 0.1.0 let clients store any key here.
        if member.isdigit() and len(member) <= 20 and kind in (b"NONE", b"NOSPACE", b"CORRUPT"):
            alarm = AlarmMember(int(member), kind.decode())  # type: ignore[arg-type]
            is_removed = alarm.memberID in joins and alarm.memberID not in engine.members()
            if not (is_removed or is_inherited(item, alarm.memberID, joins)):
                found.append(alarm)
    return tuple(dict.fromkeys(found))


async def hash_kv(engine: Engine, request: HashKVRequest) -> HashKVResponse:
    """Return a checksum of this node's keys; all nodes have the same one at the same revision."""
    now, start, checksum = engine.position(), CLIENT, 0
    revision = request.revision or now.revision
    while start:
        query = Range(start, ALL_KEYS_END, size=PAGE_BYTES, revision=revision)
        (page,) = await read(engine, query, stale=True)
        for item in page.items:
            checksum = crc32(item.record, crc32(item.name, checksum))
        start = page.items[-1].name + b"\0" if page.more else b""
    return HashKVResponse(header(engine), checksum, now.oldest_revision)


async def defragment(engine: Engine, request: Empty) -> Response:
    """Do nothing: LevelDB releases the space of deleted keys by itself."""
    return Response(header(engine))


async def move_leader(engine: Engine, request: MoveLeaderRequest) -> Response:
    try:
        await engine.transfer_leadership(request.targetID)
    except NotFound:
        raise BAD_TRANSFEREE from None
    return Response(header(engine))
