"""``uring ring recover`` with ``--from`` or ``--start-empty``."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import click

from uring.cli import exit_codes
from uring.cli.confirmation import confirm
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.progress import warn
from uring.cli.rings.orders import ordering
from uring.cli.rings.orders.takeover import Takeover, belongs_to
from uring.cli.rings.orders.waiting import show_outcome, wait_for
from uring.cli.rings.output import describe_vnodes
from uring.cli.rings.restore.command import choose_all, explained
from uring.cli.rings.restore.output import describe_gaps, describe_time
from uring.cli.settings import Settings
from uring.client.internal import change_ring, ring_state_of
from uring.client.ring_files.backups.shared.restoring import LAST_INTACT, Reader
from uring.client.sync import Client, Ring
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.orders import Order
from uring.core.recipes.rings.state import RingState
from uring.utils.inputs.escaping import printable

WARNINGS_MAX = 20


class Loss(NamedTuple):
    """The fields of the request that come from the command line."""

    lost: Sequence[str]
    everything: bool
    force: bool
    skip_damaged: bool

    def spares(self, worker: str) -> bool:
        return not self.everything and worker not in self.lost


@explained()
def recover_from(
    client: Client, settings: Settings, name: str, backup: str, loss: Loss, dry_run: bool, yes: bool
) -> None:
    ring = client.ring(name)
    reader = Reader(backup, name, LAST_INTACT if loss.skip_damaged else None)
    header = reader.backup.header
    state = ordering.read_state_if_any(ring)
    if state is not None:
        ordering.check_size(header, state)
        if state.processes.keys() & loss.lost:
            ordering.wait_for_expiry(ring, loss.lost)
            state = ring_state_of(ring)
    loss = _complete(loss, state, reader)
    takeover = None
    if not (dry_run or belongs_to(header, state)):
        takeover = Takeover(reader.backup, may_survive=loss.spares)
    with _surveyed(ring, loss):
        vnodes = ordering.send(ring, "LoadVnodes", header, dry_run=True, **loss._asdict())
    pinned = _pinned(state, header.id)
    result, manifests = _review(reader, vnodes, pinned)
    if loss.skip_damaged:
        result["skipped"] = _find_damage(reader, manifests)
        _warn_of_earlier_states(Reader(backup, name, None), list(manifests))
    result["successors"] = _find_successors(loss, state)
    action = _describe(loss, result["successors"], vnodes, result["complete_at"])
    if dry_run:
        show(settings, {"ring": name, **result}, f"this would {action}")
        return
    if yes or not (vnodes or loss.lost or takeover):
        click.echo(printable(f"about to {action}"), err=settings.json)
    else:
        confirm(action, "nothing was changed")
    if takeover is not None:
        takeover.wait_for_silence(state)
    with _surveyed(ring, loss):
        pins = [each for each in manifests.items() if loss.everything or each[0] in pinned]
        fields = {"manifests": pins, **loss._asdict()}
        ordering.send(ring, "LoadVnodes", header, complete_at=result["complete_at"] or 0, **fields)
    # This comes last, because it would let a new ring without orders start empty.
    if takeover is not None:
        takeover.finish(ring_state_of(ring))
    whole_ring = range(header.size)
    show_outcome(client, settings, ring, whole_ring, wait_for(ring, whole_ring), result)


def start_empty(client: Client, settings: Settings, name: str, yes: bool) -> None:
    ring = client.ring(name)
    state = ring_state_of(ring)
    vnodes = [number for number in state.waiting if state.orders[number].kind != "rollback"]
    if not vnodes:
        command = ring_command("recover", name, "--force")
        text = f"no vnode waits for its backup.  To cancel a rollback, run: {command}"
        raise Stop(exit_codes.CONFLICT, text)
    if not yes:
        confirm(
            f"serve {describe_vnodes(vnodes)} without the backup's files", "nothing was changed"
        )
    empty = change_ring(ring, "StartEmpty", vnodes=vnodes)["empty"]
    show_outcome(client, settings, ring, vnodes, wait_for(ring, vnodes), {"empty": empty})


def _complete(loss: Loss, state: RingState | None, reader: Reader) -> Loss:
    header = reader.backup.header
    if state is None and (loss.lost or not loss.everything):
        raise Stop(
            exit_codes.NOT_FOUND,
            f"the cluster has no ring {header.ring!r}.  Start the workers that still have their "
            "disks.  If none has, recover with --everything, and without --lost",
        )
    if state is None or not (loss.everything and header.lineages & state.lineages):
        return loss
    if state.suspended == len(state.vnodes):  # the cluster was restored, but not the workers
        return loss._replace(lost=sorted({*loss.lost, *state.absent}))
    if state.record.superseded or state.record.lost:  # the command is being repeated
        return loss
    raise Stop(
        exit_codes.CONFLICT,
        "this ring already has that backup, so it is not lost; name its lost workers with --lost "
        "instead of --everything",
    )


@contextmanager
def _surveyed(ring: Ring, loss: Loss) -> Iterator[None]:
    """Have the workers say what they hold, if the cluster does not know that."""
    state = ordering.read_state_if_any(ring)
    if state is not None:
        state = ordering.wake_workers(ring, state)
    if state is None or not (state.suspended or (loss.everything and not state.is_unused)):
        yield
        return
    change_ring(ring, "RecoverRing", survey=True)
    try:
        ttl = max((each.ttl for each in state.members.values()), default=0)
        seconds = ttl + ordering.REPORT_SECONDS
        ordering.poll(
            lambda: ring_state_of(ring),
            lambda it: not (it.is_waiting or it.unreported),
            seconds,
        )
        yield
    finally:
        change_ring(ring, "RecoverRing", survey=False)


def _pinned(state: RingState | None, backup_id: str) -> dict[int, int]:
    """Return the manifests that an earlier --everything has chosen, and that are still to load."""
    return {
        number: order.manifest
        for number, order in (state.orders.items() if state else ())
        if order.manifest and order.backup == backup_id and order.kind != "rollback"
    }


def _review(
    reader: Reader, vnodes: list[int], pinned: Mapping[int, int]
) -> tuple[dict[str, Any], dict[int, int]]:
    """Warn of what the backup lacks.  Return the command's result, and each vnode's manifest."""
    choices, faults = choose_all(reader, vnodes)
    passed = [it for it in choices if choices[it].number > pinned.get(it, math.inf)]
    for number, (states, _) in reader.for_each(reader.list_states, passed).items():
        choices.update((number, each) for each in states if each.number == pinned[number])
    warnings = [f"vnode {number} will stay closed: {texts[0]}" for number, texts in faults.items()]
    for number, choice in choices.items():
        warnings += (f"{number}/{gap}" for gap in describe_gaps(choice))
        warnings += (
            f"{number}/{name} was already damaged; afterwards, see: uring ring rollback --help"
            for name in choice.damaged_databases
        )
    for text in warnings[:WARNINGS_MAX]:
        warn(text)
    if len(warnings) > WARNINGS_MAX:
        warn(f"there are {len(warnings):,} such faults; uring ring restore --check lists them")
    times = [each.complete_at or 0.0 for each in choices.values()]
    result = {
        "vnodes": vnodes,
        "files": sum(each.files for each in choices.values()),
        "bytes": sum(each.size for each in choices.values()),
        "complete_at": min(times, default=0.0) or None,
    }
    return result, {number: each.number for number, each in choices.items()}


def _find_damage(reader: Reader, vnodes: Iterable[int]) -> list[str]:
    """Name every file that will be left out, because its tenant then starts empty."""
    order = Order(reader.backup.header.id, skips_damaged=True)
    found = reader.for_each(lambda vnode: reader.check_order(vnode, order), list(vnodes))
    damage = [f"{vnode}/{text}" for vnode, texts in found.items() for text in texts]
    for text in damage:
        warn(f"leaving out {text}")
    return damage


def _warn_of_earlier_states(strict: Reader, vnodes: list[int]) -> None:
    for vnode, (fault,) in choose_all(strict, vnodes)[1].items():
        warn(f"vnode {vnode} returns to its last intact state, because {fault}")


def _find_successors(loss: Loss, state: RingState | None) -> list[str]:
    """Warn of new machines with a lost one's name, which a repeated command would remove too."""
    if state is None:
        return []
    names = sorted(set(loss.lost).intersection(state.record.lost, state.members))
    for name in names:
        warn(
            f"{name} was already recovered, and a new machine has joined under that name since.  "
            "If it is only stopped, start it instead: it may have writes that the backup lacks"
        )
    return names


def _describe(
    loss: Loss, successors: list[str], vnodes: list[int], complete_at: float | None
) -> str:
    # They come last, or "the new" would seem to apply to the following names too.
    names = [name for name in loss.lost if name not in successors]
    names += (f"the new {name}" for name in successors)
    removal = f"remove {', '.join(names)} for good, and " if loss.lost else ""
    if not vnodes:
        return f"{removal}load nothing, because no vnode needs the backup"
    skipping = ", without any damaged files" if loss.skip_damaged else ""
    loading = f"load the files of {describe_vnodes(vnodes)}{skipping}"
    return f"{removal}{loading}; {describe_time(complete_at)}"
