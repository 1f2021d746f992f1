"""Gives and completes orders to load vnodes from the backup; see docs/internals/rings.md.

There are three kinds.  A *load* is for a vnode whose data no worker has, so any worker with a
backup can be its *loader*.  A *rollback* returns a served vnode to an earlier state.  A *replace*
overwrites a vnode of a new ring that has started empty in place of a lost one.  The owner carries
out these two.  Only it knows whether it has begun to swap the files, so cancelling just sets a
flag, and the owner then commits whichever files it has.

A load takes the newest manifest, but refuses a backup that is older than the command has shown.
All loads of a command share that time, the oldest vnode's, which keeps the record small.  It comes
from the backup's own records, so no clock matters, and it survives a change of loader and a forced
recovery.  A rollback and a replace name a manifest instead.  Running the command again can change a
replace to an earlier manifest, as for an older copy of the backup, but never to a later one, which
could be the new ring's empty state.

An order must never be carried out a second time, over newer writes:

- Running a command again loads nothing twice.  A rollback names the vnode's token, and the record
  lists the workers and the rings that earlier commands have declared lost.
- A suspension ends all orders, because they may have been carried out.  The record still shows a
  load or a replace, so that a recovery ignores copies from before it.  Without a later copy, a
  forced recovery orders a new load.
- A cluster that goes back in time unnoticed can revive an order.  A worker whose copy is newer than
  the order then disputes the vnode.  If another worker gets the order first, the backup's state is
  served until the dispute, and both copies are kept.  An unfinished load keeps its generation when
  it is renewed or reassigned, so that the first loader's copy still counts as newer.
- A copy that was never served has no writes.  So if a load is ordered before a new vnode's owner
  has opened it, the worker removes its copy state, instead of disputing the order.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from uring.core.named_rings import changes, recovery
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.orders import Order
from uring.core.recipes.rings.record import FORMAT, NOBODY
from uring.errors import Conflict, NotFound

LOST_MAX = 64
ROLLED_BACK_MAX = 256


def load_lost(
    draft: Draft, order: Order, manifests: Mapping[int, int], lost: Collection[str]
) -> None:
    """Remove the ``lost`` workers, and order a load of every vnode whose data nobody else has."""
    _require_format(draft)
    names = [
        name for name in dict.fromkeys(lost) if name in draft.members or name not in draft.lost
    ]
    members = {name: draft.member(name) for name in names}
    slots = {each.slot for each in members.values()}
    for name in names:
        if name in draft.processes:
            raise Conflict(
                f"{name!r} is still running, and has writes that the backup lacks.  If it has just "
                f"failed, try again in {draft.members[name].ttl:g} s.  To move its vnodes, run: "
                f"{ring_command('remove', draft.state.name, name)}"
            )
    for number in _resume_held(draft, names):
        draft.order(number, NOBODY, order)
    for name, member in members.items():
        draft.members.setdefault(name, member)  # the recovery forgets those without vnodes
    waiting = set(draft.state.waiting)
    for number, vnode in enumerate(draft.vnodes):
        if vnode.phase != "begun":
            continue
        renewed = _renewed(vnode.order, order, manifests.get(number))
        is_stuck = vnode.is_only_in_backup and (number in waiting or renewed != vnode.order)
        if vnode.owner in slots or is_stuck:
            draft.order(number, NOBODY, renewed)
        elif vnode.order is not None and vnode.order.kind == "replace":
            again = replace(
                vnode.order,
                manifest=renewed.manifest or vnode.order.manifest,
                skips_damaged=renewed.skips_damaged,
                complete_at=renewed.complete_at,
            )
            draft.vnodes[number] = replace(vnode, order=again)
    for name in names:
        owned = draft.owned_by(draft.members[name])
        draft.release(number for number in owned if draft.vnodes[number].phase == "new")
        changes.abandon(draft, name)
    draft.lost = tuple(dict.fromkeys((*draft.lost, *names)))[-LOST_MAX:]
    draft.place()
    _forget_failures(draft)
    if draft.state.suspended:
        recovery.end_survey(draft)


def load_everything(
    draft: Draft, order: Order, manifests: Mapping[int, int], lineages: Iterable[int], force: bool
) -> None:
    """Order all vnodes of a new ring to be loaded from the backup of a lost ring.

    :param manifests: The number of each vnode's newest manifest.
    :param lineages: The IDs of the lost rings, whose directories may then no longer join.
    :param force: Whether to load even vnodes whose owners already have files.
    """
    if draft.suspended():
        command = ring_command("recover", draft.state.name)
        raise Conflict(f"this ring has suspended vnodes with data of their own; see: {command}")
    for number, vnode in enumerate(draft.vnodes):
        if vnode.phase == "new" or (vnode.is_only_in_backup and vnode.order != order):
            draft.order(number, NOBODY, _renewed(vnode.order, order, manifests.get(number)))
        elif vnode.order is None:
            owner = _require_loader(draft, number)
            if not (force or (owner in draft.reports and draft.processes[owner].is_empty)):
                raise Conflict(
                    f"the ring already has files on the worker {owner!r}, which the backup's would "
                    "replace; add --force to set them aside"
                )
            # Name the manifest, because an owner that has started empty could back up that empty
            # state before it sees its order.
            pinned = replace(order, kind="replace", manifest=manifests.get(number, 0))
            draft.order(number, vnode.owner, pinned)
    draft.superseded = tuple(sorted({*draft.superseded, *lineages} - draft.state.lineages))
    draft.place()


def roll_back(draft: Draft, number: int, order: Order, token: int) -> None:
    """Order a vnode to be rolled back.  Raise Conflict unless ``token`` is still its token."""
    _require_format(draft)
    draft.check_numbers([number])
    vnode = draft.vnodes[number]
    if vnode.phase == "begun" and vnode.order == order:
        return
    if vnode.order is not None and vnode.order.kind == "rollback":
        command = ring_command("recover", draft.state.name, "--force")
        raise Conflict(f"vnode {number} is being rolled back; wait, or cancel that with: {command}")
    is_open = vnode.phase == "begun" and vnode.order is None
    if not is_open or number in draft.state.missing(_require_loader(draft, number)):
        command = ring_command("show", draft.state.name)
        raise Conflict(f"vnode {number} is not served, so recover it first; see: {command}")
    if vnode.token != token:
        raise Conflict(f"vnode {number} has just moved or been loaded; check it, and try again")
    draft.order(number, vnode.owner, order)
    draft.rolled_back = draft.rolled_back or ()


def cancel_rollback(draft: Draft, number: int, token: int) -> None:
    """Cancel a vnode's rollback, unless it has finished, or the vnode has another token by now."""
    if number >= len(draft.vnodes):
        raise NotFound(f"the ring has only the vnodes 0 to {len(draft.vnodes) - 1}")
    vnode = draft.vnodes[number]
    if vnode.token == token and vnode.order is not None and vnode.order.kind == "rollback":
        draft.cancel(number)


def give_up(draft: Draft, numbers: Collection[int]) -> list[int]:
    """Drop the orders of those vnodes whose load has failed or has no loader, and return them."""
    given_up = []
    for number in sorted(set(numbers) & set(draft.state.waiting)):
        vnode = draft.vnodes[number]
        assert vnode.order is not None
        if vnode.order.kind == "rollback":
            continue
        given_up.append(number)
        if vnode.order.kind == "replace":
            draft.cancel(number)
            continue
        draft.release([number])
        if vnode.copies:
            draft.dispute([number], "their backup was given up, but workers have earlier copies")
    draft.place()
    return given_up


def commit(draft: Draft, name: str, lease: int, loaded: Collection[tuple[int, int]]) -> None:
    """Mark orders, given as (vnode, token), as carried out.  Only then are their vnodes served."""
    draft.check_numbers(number for number, _ in loaded)
    if draft.is_running(name, lease):
        slot = draft.members[name].slot
        for number, token in loaded:
            vnode = draft.vnodes[number]
            if vnode.order is not None and (vnode.owner, vnode.token) == (slot, token):
                draft.give(number, slot, vnode.generation, has_data=True)
                if vnode.order.kind == "rollback" and not vnode.order.is_cancelled:
                    ended = *(draft.rolled_back or ()), (number, vnode.generation)
                    draft.rolled_back = ended[-ROLLED_BACK_MAX:]


def discard_replaced(draft: Draft, name: str, folders: Collection[str]) -> list[int]:
    """Have a worker delete replaced files.  Return the vnodes for which that is refused."""
    if (process := draft.processes.get(name)) is None:
        raise Conflict(f"the worker {name!r} is not running; start it, and try again")
    state = draft.state
    discarded = []
    refused = []
    for number, folder in process.replaced:
        if folder in folders or folder in process.discarded:
            vnode = draft.vnodes[number]
            has_owner = state.names.get(vnode.owner) in state.processes
            if has_owner and vnode.order is None and number not in state.all_missing:
                discarded.append(folder)
            else:
                refused.append(number)
    draft.relies_on.append(name)
    draft.processes[name] = replace(process, discarded=tuple(discarded))
    return refused


def _require_format(draft: Draft) -> None:
    if draft.hold and not draft.members:
        draft.format = FORMAT
    if not draft.lists_copies:
        raise Conflict(
            f"this needs a ring with hold, after {ring_command('upgrade', draft.state.name)}.  "
            "Until then, use: uring ring restore"
        )


def _require_loader(draft: Draft, number: int) -> str:
    name = draft.state.names[draft.vnodes[number].owner]
    if name not in draft.processes:
        raise Conflict(
            f"vnode {number} belongs to {name!r}, which is not running; start it, or name it with "
            "--lost in: uring ring recover --from"
        )
    if not draft.processes[name].can_load:
        raise Conflict(
            f"vnode {number} belongs to {name!r}, which cannot load from a backup; pass backup= "
            "to its FolderStorage"
        )
    return name


def _renewed(previous: Order | None, order: Order, manifest: int | None) -> Order:
    """Return the order to store for a vnode when an operator runs a load command again.

    That is ``order``, but an unfinished ``previous`` order for the same backup supplies the
    manifest to load, and any options that ``order`` leaves unset.  If ``manifest``, the backup's
    newest, is older than the one supplied, it is loaded instead.
    """
    if previous is None or previous.backup != order.backup or previous.kind == "rollback":
        return order
    return replace(
        order,
        # An older copy of the backup lacks the pinned state.  A later state could be an empty one.
        manifest=min(previous.manifest, manifest or previous.manifest),
        skips_damaged=order.skips_damaged or previous.skips_damaged,
        complete_at=previous.complete_at if order.complete_at is None else order.complete_at,
    )


def _forget_failures(draft: Draft) -> None:
    """Clear the load failures that workers have announced, for the orders that were given again."""
    # A failure names only the generation, which stays the same, so it would seem to apply still.
    before = draft.state.vnodes
    for name, process in draft.processes.items():
        missing = tuple(
            (number, generation)
            for number, generation in process.missing
            if draft.vnodes[number].has_order_of(before[number])
        )
        if missing != process.missing:
            draft.relies_on.append(name)
            draft.processes[name] = replace(process, missing=missing)


def _resume_held(draft: Draft, lost: Collection[str]) -> list[int]:
    """Recover the suspended vnodes that a surviving worker holds, and return the other ones."""
    if not draft.suspended():
        return []
    for name in lost:
        draft.reports.pop(name, None)
    if absent := sorted(draft.members.keys() - draft.processes.keys() - set(lost)):
        raise Conflict(
            "these workers may have newer files than the backup; start them, or name them with "
            f"--lost: {', '.join(absent)}"
        )
    if (
        draft.state.is_waiting
        or draft.wait_seconds
        or draft.processes.keys() - draft.reports.keys()
    ):
        raise Conflict("the ring still waits for earlier leases or its workers' reports; try again")
    recovery.recover(draft, force=False)
    return recovery.set_aside_unheld(draft)
