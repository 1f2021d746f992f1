"""etcd's service Cluster: the members, and the addresses where they serve this API.

Each node stores its own address in the keyspace when it starts, as etcd's members do.
"""

from __future__ import annotations

from urllib.parse import urlsplit

from uring.api.etcd import errors
from uring.api.etcd.headers import header
from uring.api.schema.decode import check_address
from uring.api.schema.members import RemoveNode
from uring.engine.interface import Engine
from uring.engine.requests import read, update
from uring.errors import BadRequest, Conflict, NotFound
from uring.etcd_protocol.messages import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberRequest,
    MembersResponse,
    MemberUpdateRequest,
)
from uring.keyspace.commands import Compare, Put, Range, RangeResult, Txn
from uring.keyspace.keys import after
from uring.keyspace.records import MISSING, SYSTEM

_URLS = SYSTEM + b"etcd/"
"""The prefix of the keys with the URLs of the members; the ID follows."""


async def publish(engine: Engine, node_id: int, url: str) -> None:
    """Store the URL where clients reach this node, unless it is stored already."""
    name = b"%b%d" % (_URLS, node_id)

    def change(found: RangeResult) -> Txn:
        old = found.items[0] if found.items else MISSING
        puts = (Put(name, url.encode()),) if old.value != url.encode() else ()
        return Txn((Compare(name, "mod", "=", old.mod_revision),), puts)

    await update(engine, Range(name), change)


async def member_list(engine: Engine, request: MemberListRequest) -> MembersResponse:
    return MembersResponse(header(engine, 0), await members(engine, not request.linearizable))


async def members(engine: Engine, stale: bool = False) -> tuple[Member, ...]:
    """Return the members as soon as the URL of this node is stored, if it is a member.

    Clients may use only the URLs in the list from then on.
    """
    own_id = engine.position().node_id
    while True:
        (found,) = await read(engine, Range(_URLS, after(_URLS)), stale=stale)
        urls = {
            item.name.removeprefix(_URLS): item.value.decode(errors="replace")
            for item in found.items
        }
        if b"%d" % own_id in urls or own_id not in engine.members():
            break
        await engine.access.next_update()
    listed = []
    for member in engine.status()["members"]:
        url = urls.get(b"%d" % member["id"])
        name = f"node-{member['id']}" if url else ""  # etcd: no name means unstarted
        listed.append(
            Member(
                member["id"],
                name,
                (f"http://{member['address']}",),
                (url,) if url else (),
                not member["voter"],
            )
        )
    return tuple(listed)


async def add(engine: Engine, request: MemberAddRequest) -> MemberAddResponse:
    """Add a member, which must then be started with the ID in the response."""
    await engine.catch_up()
    status = engine.status()
    added_id = 1 + max((*engine.members(), *status["connected"]))
    try:
        await engine.add_member(added_id, _address(request.peerURLs), True)
    except Conflict:
        raise errors.PEER_URL_EXISTS from None
    present = await members(engine)
    (added,) = (member for member in present if added_id == member.ID)
    return MemberAddResponse(header(engine, 0), added, present)


def _address(urls: tuple[str, ...]) -> str:
    """Return the address in the only URL.  Raises EtcdError."""
    try:
        (url,) = urls
        return check_address(urlsplit(url).netloc)
    except (ValueError, BadRequest):
        raise errors.BAD_MEMBER_URLS from None


async def remove(engine: Engine, request: MemberRequest) -> MembersResponse:
    try:
        await RemoveNode(request.ID).apply(engine)
    except NotFound:
        raise errors.MEMBER_NOT_FOUND from None
    return MembersResponse(header(engine, 0), await members(engine))


async def update_member(engine: Engine, request: MemberUpdateRequest) -> MembersResponse:
    """Accept a new address, which is recorded when the member restarts and announces it."""
    await engine.catch_up()
    _address(request.peerURLs)
    if request.ID not in engine.members():
        raise errors.MEMBER_NOT_FOUND
    return MembersResponse(header(engine, 0), await members(engine))


async def promote(engine: Engine, request: MemberRequest) -> MembersResponse:
    """Refuse the promotion: learners are promoted as soon as they have caught up."""
    await engine.catch_up()
    for member in engine.status()["members"]:
        if member["id"] == request.ID:
            raise errors.NO_LEARNER if member["voter"] else errors.LEARNER_NOT_READY
    raise errors.MEMBER_NOT_FOUND
