"""Says what a restore has, what it lacks, and what to do next."""

import math
import shlex
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple, NoReturn

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import show, show_list
from uring.cli.progress import warn
from uring.cli.rings.output import describe_vnodes
from uring.cli.settings import Settings
from uring.client.named_rings.errors import shown
from uring.client.ring_files.backups.shared.restoring import (
    Choice,
    before_argument,
    describe_damage,
)
from uring.core.diagnosis.partitions_and_rings import as_text
from uring.core.diagnosis.ring_backups import CAUSES, DAMAGED_BACKUP
from uring.core.recipes.partitions import ranges
from uring.core.recipes.rings.advice import ring_command
from uring.utils.inputs.local_time import local_time

LINES_MAX = 30


class Selection(NamedTuple):
    backup: str
    ring: str
    worker: str | None
    vnodes: list[int]
    before: float | None
    states: Mapping[int, int] = {}
    """The number of each vnode's state, if the user has chosen them."""


def stop_for_faults(
    faults: Mapping[int, Sequence[str]], headline: str, way_out: str = ""
) -> NoReturn:
    lines = [f"  vnode {vnode}: {text}" for vnode in sorted(faults) for text in faults[vnode]]
    advice = (
        f"This affects {describe_vnodes(faults)}.  For a chunk or a manifest, see --vnode, "
        f"--state and --skip-damaged, and {DAMAGED_BACKUP}.  For a "
        f"worker's own file, see {CAUSES}"
    )
    raise Stop(exit_codes.FAILED, "\n".join([f"{headline}:", *_first_of(lines), advice]) + way_out)


def describe_deletion(manifests: Iterable[str], is_remote: bool) -> str:
    """Return the lines that say how to delete earlier states, or "" if there are none."""
    paths = [shlex.quote(shown(each)) for each in sorted(manifests)[:LINES_MAX]]
    if not paths:
        return ""
    command = " && ".join(f"{'aws s3 rm' if is_remote else 'rm'} {each}" for each in paths)
    return f"\nThe earlier states expire by themselves.  To give them up now, run:\n  {command}"


def _first_of(lines: Sequence[str]) -> Iterator[str]:
    yield from islice(lines, LINES_MAX)
    if len(lines) > LINES_MAX:
        yield f"  and {len(lines) - LINES_MAX:,} more"


def show_outcome(
    settings: Settings,
    selection: Selection,
    choices: Mapping[int, Choice],
    damaged_progress: Iterable[str],
    target: Path | None,
) -> None:
    times = [each.complete_at for each in choices.values()]
    complete_at = None if None in times else min(each for each in times if each is not None)
    warnings = [
        *_first_of([f"{it}/{gap}" for it, each in choices.items() for gap in describe_gaps(each)]),
        *_first_of([text for each in choices.values() for text in each.damage]),
        *_first_of(
            [
                f"{vnode}/{text}"
                for vnode, each in choices.items()
                for text in describe_damaged_databases(selection, vnode, each)
            ]
        ),
        *(f"{path} is damaged, so the time may be too early" for path in damaged_progress),
        *_describe_other_writers(selection.worker, choices),
        *_first_of([text for it, each in choices.items() for text in describe_doubt(it, each)]),
        *_describe_losses(selection, choices),
    ]
    if any(each.stale or each.missing for each in choices.values()):
        warnings.append("an earlier state may be complete; --list shows the faults of each")
    for line in warnings:
        warn(line)
    files = sum(each.files for each in choices.values())
    size = sum(each.size for each in choices.values())
    what = (
        f"{files:,} file{'s' * (files != 1)} ({size / 10**6:,.1f} MB) of {describe_vnodes(choices)}"
    )
    steps = [] if target is None or selection.vnodes else _next_steps(selection, len(choices))
    recover = _recover_command(selection) if steps else None
    empty = [vnode for vnode, each in choices.items() if not (each.files or each.missing)]
    lines = [
        f"checked {what}, and found no damage"
        if target is None
        else f"restored {what} to {target}",
        describe_time(complete_at),
        *([f"there were no files in {describe_vnodes(empty)}"] if empty and steps else []),
        *([f"after a loss, one command recovers without this copy: {recover}"] if recover else []),
        *steps,
    ]
    unchecked = sum(each.unchecked_databases for each in choices.values())
    if unchecked and target is None:
        lines.append(
            f"only the checksums were verified for {unchecked:,} of the databases, because "
            "SQLite's own check would need an extension or a newer version"
        )
    pending_checks = sum(each.pending_checks for each in choices.values())
    if pending_checks:
        lines.append(
            f"SQLite has not checked the last changes of {pending_checks:,} of the databases.  A "
            "running worker does that within ten minutes; after a restore, run PRAGMA quick_check"
        )
    result = {
        "ring": selection.ring,
        "target": None if target is None else str(target).encode(errors="replace").decode(),
        "vnodes": list(choices),
        "files": files,
        "bytes": size,
        "complete_at": complete_at,
        "time": local_time(complete_at),
        "stale": [f"{vnode}/{name}" for vnode, it in choices.items() for name in it.stale],
        "missing": [f"{vnode}/{name}" for vnode, it in choices.items() for name in it.missing],
        "damaged": [
            f"{vnode}/{name}" for vnode, it in choices.items() for name in it.damaged_databases
        ],
        "unchecked": unchecked,
        "pending_checks": pending_checks,
        "recover": recover,
        "next": steps,
    }
    show(settings, result, "\n".join(lines))


def show_states(settings: Settings, states: Sequence[tuple[int, Choice]]) -> None:
    result = []
    rows = []
    for vnode, state in states:
        before = before_argument(state.moment)
        faults = {
            "stale": list(state.stale),
            "missing": list(state.missing),
            "damaged": list(state.damaged_databases),
        }
        result.append(
            {
                "vnode": vnode,
                "state": state.number,
                "before": before,
                "worker": state.worker,
                "files": state.files,
                "bytes": state.size,
                "complete_at": state.complete_at,
                **faults,
            }
        )
        notes = ", ".join(f"{len(names):,} {kind}" for kind, names in faults.items() if names)
        size = f"{state.size / 10**6:.1f}"
        rows.append((vnode, state.number, before, state.worker, state.files, size, notes))
    show_list(settings, result, rows, "vnode", "state", "time", "worker", "files", "MB", "faults")


def describe_damaged_databases(selection: Selection, vnode: int, choice: Choice) -> Iterator[str]:
    for name, damage in choice.damaged_databases.items():
        advice = "its last good state is no longer kept"
        if name in choice.good_states:
            command = _restore_command(selection, {vnode: choice.good_states[name]})
            advice = f"for 30 days, this restores its last good state: {command}"
        yield describe_damage(name, damage, advice)


def _restore_command(selection: Selection, states: Mapping[int, int]) -> str:
    vnodes = sorted(states)
    numbers = ",".join(str(states[each]) for each in vnodes)
    options = "--vnode", as_text(ranges(vnodes)), "--state", numbers
    return ring_command("restore", selection.ring, selection.backup, "TARGET", *options)


def describe_doubt(vnode: int, choice: Choice) -> Iterator[str]:
    if choice.passed_over is not None:
        yield (
            f"--before has chosen state {choice.number} of vnode {vnode}, but the workers' clocks "
            f"have differed, so the later state {choice.passed_over} may be from before that time "
            "too.  To choose one yourself, pass --state"
        )


def describe_time(complete_at: float | None) -> str:
    if complete_at is None:
        return "some vnodes have never been backed up completely, so any write may be missing"
    age = max(0.0, time.time() - complete_at)
    return f"they have every write from before {local_time(complete_at)} ({age:,.0f} s ago)"


def describe_excess_age(choices: Mapping[int, Choice], max_age: float, now: float) -> str:
    """Return an empty string unless a vnode's last complete backup is older than ``max_age``."""
    ages = {
        vnode: math.inf if each.complete_at is None else now - each.complete_at
        for vnode, each in choices.items()
    }
    old = [vnode for vnode, age in ages.items() if age > max_age]
    if not old:
        return ""
    oldest = max(ages.values())
    age = "has never been complete" if oldest == math.inf else f"is up to {oldest:,.0f} s old"
    return (
        f"the backup of {describe_vnodes(old)} {age}, but --max-age allows {max_age:,.0f} s.  "
        "Check that the workers are running and use this backup, and run: uring doctor"
    )


def describe_gaps(choice: Choice) -> Iterator[str]:
    for name, reason in choice.missing.items():
        yield f"{name} is missing: {reason}"
    for name, reason in choice.stale.items():
        yield f"{name} is stale: {reason}"


def _describe_other_writers(worker: str | None, choices: Mapping[int, Choice]) -> Iterator[str]:
    writers: dict[str, list[int]] = {}
    for vnode, choice in choices.items():
        if worker not in (None, choice.worker):
            writers.setdefault(choice.worker, []).append(vnode)
    for writer, vnodes in writers.items():
        yield (
            f"{writer}, not {worker}, wrote the backup of {describe_vnodes(vnodes)}, so it lacks "
            f"what {worker} has written since.  If {writer} still has a copy, that may be newer"
        )


def _describe_losses(selection: Selection, choices: Mapping[int, Choice]) -> Iterator[str]:
    """Combine the vnodes that have lost their files at the same time."""
    losses = [(loss, vnode) for vnode, choice in choices.items() for loss in choice.losses]
    while losses:
        first = min(losses, key=lambda each: each[0].until)
        until = first[0].until
        group = {vnode: loss for loss, vnode in losses if loss.after < until} | {first[1]: first[0]}
        losses = [(loss, vnode) for loss, vnode in losses if group.get(vnode) is not loss]
        command = _restore_command(selection, {vnode: it.state for vnode, it in group.items()})
        yield (
            f"{describe_vnodes(group)} began again without "
            f"{sum(it.files for it in group.values()):,} of the files at {local_time(until)}, as "
            "after a rollback or an abandon.  If that was intended, or they are back, there is "
            f"nothing to do.  Otherwise, run: {command}"
        )


def _recover_command(selection: Selection) -> str:
    loss = ["--everything"] if selection.worker is None else ["--lost", selection.worker]
    return ring_command("recover", selection.ring, "--from", selection.backup, *loss)


def _next_steps(selection: Selection, vnodes: int) -> list[str]:
    """Scripts may run these commands, so they must not include the alternative to them."""
    worker = selection.worker
    if worker is None:
        return [
            "for one lost worker, recover with --from and --lost instead.  If all are lost, a new "
            "ring's first worker can also adopt these files, but the ring must have the same size:",
            f"  {ring_command('size', selection.ring, str(vnodes))}",
        ]
    return [
        f"to bring {worker} back with these files as its root:",
        f"  start {worker} with a new directory; the ring refuses it, and its error has the ID",
        f"  {ring_command('accept', selection.ring, worker, 'ID')}",
        f"  start {worker} again",
        f"  {ring_command('recover', selection.ring, '--force', '--prefer', worker)}",
    ]
