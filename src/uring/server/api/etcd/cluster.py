"""etcd's Cluster service, which manages members and lists their client URLs.

As in etcd, each node publishes its own client URL on startup.  The URLs are stored in system keys.
"""

from collections.abc import Mapping, Sequence
from itertools import count, filterfalse
from urllib.parse import urlsplit

from uring.core.auth.permissions import ADMIN
from uring.core.engine.interface import Engine
from uring.core.engine.requests import ATTEMPTS, update, write
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import Compare, Put, Range, RangeResult, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import MISSING, SYSTEM, KeyValue
from uring.errors import BadRequest, Conflict, NotFound, Overloaded
from uring.request_handlers.encoding.decode import check_address
from uring.server.api.etcd import errors
from uring.server.api.etcd.response_header import header

_URLS = SYSTEM + b"etcd/"
"""The prefix of the keys that hold the members' client URLs.  Each key ends with a member ID."""
_ASSIGNED = SYSTEM + b"etcd-id/"
"""The prefix of the empty keys that reserve the IDs assigned by MemberAdd."""
ID_END = 1 << 63


def is_inherited(item: KeyValue, node_id: int, joins: Mapping[int, int]) -> bool:
    """Return whether ``item`` was written for a previous member that had the same ID.

    That is the case if the key was last modified before the current member joined.
    """
    return item.mod_revision <= joins.get(node_id, 0)


def _by_id(engine: Engine, prefix: bytes) -> dict[int, KeyValue]:
    named = {
        item.name.removeprefix(prefix): item for item in engine.peek(Range(prefix, after(prefix)))
    }
    # Skip malformed names: cluster version 1 let clients store any key under this prefix.
    return {int(name): item for name, item in named.items() if name.isdigit() and len(name) < 20}


def _client_urls(engine: Engine) -> dict[int, str]:
    joins = engine.joins()
    return {
        node_id: item.value.decode(errors="replace")
        for node_id, item in _by_id(engine, _URLS).items()
        if not is_inherited(item, node_id, joins)
    }


async def publish(engine: Engine, node_id: int, url: str) -> None:
    """Store this node's client URL, unless it is already stored."""
    name = b"%b%d" % (_URLS, node_id)

    def change(found: RangeResult) -> Txn:
        old = found.items[0] if found.items else MISSING
        is_stored = old.value == url.encode() and not is_inherited(old, node_id, engine.joins())
        puts = () if is_stored else (Put(name, url.encode()),)
        return Txn((Compare(name, "mod", "=", old.mod_revision),), puts)

    await update(engine, Range(name), change)


async def member_list(engine: Engine, request: m.MemberListRequest) -> m.MembersResponse:
    """Return the member list.  As in etcd, only a linearizable request needs a quorum."""
    if request.linearizable or engine.position().node_id not in engine.members():
        await engine.catch_up()
    return m.MembersResponse(header=header(engine, 0), members=await members(engine))


async def members(engine: Engine) -> tuple[m.Member, ...]:
    """Return the members that this node knows about.

    Clients may replace their endpoints with the listed URLs, so the list must include this node's.
    If this node is a member and has a leader, first wait until its client URL is published.
    """
    own_id = engine.position().node_id
    while own_id not in (urls := _client_urls(engine)):
        if own_id not in engine.members() or not engine.status()["leader"]:
            break
        await engine.access.next_update()
    listed = []
    for member in engine.status()["members"]:
        url = urls.get(member["id"])
        # In etcd, an empty name marks a member that hasn't started yet.
        name = f"node-{member['id']}" if url else ""
        listed.append(
            m.Member(
                ID=member["id"],
                name=name,
                peerURLs=(f"http://{member['address']}",),
                clientURLs=(url,) if url else (),
                isLearner=not member["voter"],
            )
        )
    return tuple(listed)


async def add(engine: Engine, request: m.MemberAddRequest) -> m.MemberAddResponse:
    """Add a member.  The new node must then be started with the ID from the response."""
    address = _address(request.peerURLs)
    await engine.catch_up()
    engine.require(ADMIN)
    for _ in range(ATTEMPTS):
        if address in engine.members().values():
            raise errors.PEER_URL_EXISTS
        added_id = _unused_id(engine)
        name = b"%b%d" % (_ASSIGNED, added_id)
        (reserved,) = await write(engine, Txn((Compare(name, "mod", "=", 0),), (Put(name, b""),)))
        if not reserved.succeeded:
            continue
        try:
            await engine.add_member(added_id, address, True)
        except Conflict:
            raise errors.PEER_URL_EXISTS from None
        present = await members(engine)
        for member in present:
            # Check the address too, because a node with the same ID may have been added
            # concurrently through another API.
            if (added_id, f"http://{address}") == (member.ID, *member.peerURLs):
                return m.MemberAddResponse(header=header(engine, 0), member=member, members=present)
    raise Overloaded("the membership is changing too often; try again later")


def _unused_id(engine: Engine) -> int:
    used = {*engine.members(), *engine.status()["connected"], *engine.joins()}
    used |= {*_by_id(engine, _URLS), *_by_id(engine, _ASSIGNED)}
    following = max(used, default=0) + 1
    return following if following < ID_END else next(filterfalse(used.__contains__, count(1)))


def _address(urls: Sequence[str]) -> str:
    """Return the address in the only URL in ``urls``.

    Raises EtcdError unless ``urls`` contains exactly one URL, with a valid address.
    """
    try:
        (url,) = urls
        return check_address(urlsplit(url).netloc)
    except ValueError, BadRequest:
        raise errors.BAD_MEMBER_URLS from None


async def remove(engine: Engine, request: m.MemberRequest) -> m.MembersResponse:
    try:
        await engine.remove_member(request.ID)
    except NotFound:
        raise errors.MEMBER_NOT_FOUND from None
    # Filter out the removed member, because a node that removed itself may never apply the change.
    others = tuple(member for member in await members(engine) if member.ID != request.ID)
    return m.MembersResponse(header=header(engine, 0), members=others)


async def update_member(engine: Engine, request: m.MemberUpdateRequest) -> m.MembersResponse:
    """Validate a MemberUpdate request, but don't change the member's address.

    In uring, a member announces its new address when it restarts, so there is nothing to update.
    """
    await engine.catch_up()
    _address(request.peerURLs)
    if request.ID not in engine.members():
        raise errors.MEMBER_NOT_FOUND
    return m.MembersResponse(header=header(engine, 0), members=await members(engine))


async def promote(engine: Engine, request: m.MemberRequest) -> m.MembersResponse:
    """Always fail, because uring promotes a learner automatically once it has caught up."""
    await engine.catch_up()
    for member in engine.status()["members"]:
        if member["id"] == request.ID:
            raise errors.NO_LEARNER if member["voter"] else errors.LEARNER_NOT_READY
    raise errors.MEMBER_NOT_FOUND
