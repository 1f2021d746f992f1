"""Orders vnodes to be loaded from the ring's backup; see "Orders" in docs/internals/rings.md.

A *load* is for a vnode that no worker holds, and any worker with a backup can carry it out.  The
vnode's owner carries out a *rollback*, and a *replace*, which is for a lost ring's successor that
has started empty.  Only the owner knows whether its swap has begun, so a cancellation only flags a
rollback, and the owner commits the files that it has.

All loads of a command carry one time, that of the oldest vnode's backup, which keeps the record
small.  It comes from the backup's own records, so no clock of the command or the loader matters.
A new loader and a forced recovery keep it.  A rollback and a replace pin a manifest instead.  A
repeated command can move a replace to an earlier manifest, as in an older copy of the backup, but
never to a later one, which could be the successor's empty state.

An order must not be carried out again over newer writes:

- A repeated command loads nothing again.  A rollback names the vnode's token, and the record lists
  the lost workers and the superseded rings.
- A suspension ends all orders, because they may have been carried out.  The record still shows a
  load or a replace, so that a recovery ignores copies from before it.  Without a later copy, a
  forced recovery orders a new load.
- A worker disputes an order that its copy has passed, which covers a cluster that has gone back in
  time unnoticed.  If that cluster first gives the order to another worker, the backup's state is
  served until the dispute, and both copies are kept.  An open load keeps its generation if it is
  renewed or reassigned, so the first loader's copy still counts as later than the order.
- A copy that was never served proves nothing.  If a load is ordered before a new vnode's owner has
  opened it, the worker removes its copy state, instead of disputing the order.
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
    """Remove the ``lost`` workers, and order every vnode that no other worker holds."""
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
    """Make a new ring the successor of the lost one that has written the backup.

    :param manifests: The newest state of each vnode.  An owner that has started empty could back up
        a newer, empty one before it sees its order.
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
            pinned = replace(order, kind="replace", manifest=manifests.get(number, 0))
            draft.order(number, vnode.owner, pinned)
    draft.superseded = tuple(sorted({*draft.superseded, *lineages} - draft.state.lineages))
    draft.place()


def roll_back(draft: Draft, number: int, order: Order, token: int) -> None:
    """Order an earlier state.  The vnode's ``token`` keeps a late duplicate from repeating that."""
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
    """Cancel only the rollback with this token, and only if it is still open."""
    if number >= len(draft.vnodes):
        raise NotFound(f"the ring has only the vnodes 0 to {len(draft.vnodes) - 1}")
    vnode = draft.vnodes[number]
    if vnode.token == token and vnode.order is not None and vnode.order.kind == "rollback":
        draft.cancel(number)


def give_up(draft: Draft, numbers: Collection[int]) -> list[int]:
    """Serve those of the vnodes that still wait without their backup, and return them."""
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
    """End orders, given as (number, token).  Only then may their vnodes be served."""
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
    """Return a load that continues an earlier order for the whole vnode."""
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
    """A renewed order has not failed yet, although it has the same generation."""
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
    """Resume the suspended vnodes that survivors have, and return those that none has."""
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
