"""Keeps the vnodes of the ring workers moving, and checks their data."""

from tests.long.upgrade.ring_worker import SIZE, Files

KINDS = ("stored", "received")
"""The kinds of notes that show progress."""


async def is_settled(client):
    return not (await client.ring_handoffs())["waiting"]


async def keep_moving(client, name):
    """Once all handoffs are finished, make the worker ``name`` give vnodes away or get more."""
    loads = {node.id: len(node.vnodes) for node in await client.ring_nodes()}
    if name in loads and await is_settled(client):
        weight = 1 if loads[name] > SIZE // 2 else 4
        plan = await client.plan_ring(weights={name: weight})
        await client.commit_ring(plan["plan"])


async def stored_values(client, directory):
    """Return the values that each vnode's owner has, or None while a vnode is still moving."""
    if not await is_settled(client):
        return None
    found = {}
    for node in await client.ring_nodes():
        files = Files(directory / node.id, None)
        for vnode in node.vnodes:
            if files.path(vnode, "arrived").exists() or not files.path(vnode).exists():
                return None
            found[vnode] = set(files.path(vnode).read_text().split())
    return found


def lost_writes(all_notes, stored):
    """Yield the acknowledged writes that are missing from ``stored``: vnode -> values."""
    for notes in all_notes:
        for vnode, value in notes.of["stored"]:
            if value not in stored.get(vnode, ()):
                yield f"{notes.name} wrote {value} to vnode {vnode}, but its owner does not have it"
