"""``uring ring rollback``."""

from collections.abc import Sequence
from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.confirmation import confirm
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.progress import warn
from uring.cli.rings.orders import ordering
from uring.cli.rings.orders.owner import Owner
from uring.cli.rings.orders.preview import Preview, Rollback
from uring.cli.rings.orders.undoing import explain_undo
from uring.cli.rings.orders.waiting import show_outcome, wait_for
from uring.cli.rings.restore.command import explained
from uring.cli.rings.restore.output import describe_doubt, describe_gaps, describe_time
from uring.cli.rings.status import read_summary
from uring.cli.settings import Settings
from uring.client.internal import change_ring, ring_state_of
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.shared.format import Header, path_of
from uring.client.ring_files.backups.shared.restoring import Reader
from uring.client.sync import Client
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.orders import ORDER_STEP, REPLACED_NAME, Order
from uring.core.recipes.rings.state import RingState
from uring.core.recipes.worker_reports import RollbackOutcome
from uring.utils.inputs.escaping import one_line
from uring.utils.inputs.local_time import local_time

LISTED_MAX = 50


@explained()
def roll_back(
    client: Client, settings: Settings, rollback: Rollback, dry_run: bool, yes: bool
) -> None:
    command = _Command(client, settings, rollback)
    command.check()
    result = command.show_preview()
    choice = command.preview.choice
    files = "these files" if rollback.files else "all tenants' files"
    action = (
        f"return {files} in vnode {rollback.vnode} to state {choice.number} of "
        f"{local_time(choice.moment)}, and set the current ones aside; "
        f"{describe_time(choice.complete_at)}"
    )
    if dry_run:
        show(settings, {"ring": rollback.ring, **result}, f"this would {action}")
        return
    if yes:
        click.echo(f"about to {action}", err=settings.json)
    else:
        confirm(action, "nothing was changed")
        command.verify()  # pruning has continued during the question
    command.carry_out(result)


class _Command:
    def __init__(self, client: Client, settings: Settings, rollback: Rollback) -> None:
        self._client = client
        self._settings = settings
        self._rollback = rollback
        self._vnode = rollback.vnode
        self._ring = client.ring(rollback.ring)
        self._header = Reader(rollback.backup, rollback.ring, rollback.before).backup.header
        self._before = ordering.wake_workers(self._ring, ring_state_of(self._ring))
        _check_size(self._header, self._before, self._vnode)
        self._previous = self._before.vnodes[self._vnode]
        self._owner = Owner(client, self._before, self._vnode)
        self.preview = Preview(rollback, self._owner.groups)
        self._order = Order(
            self._header.id,
            "rollback",
            self.preview.choice.number,
            self.preview.selection.patterns,
            written_at=self.preview.manifest.time,
            keeps_sets=not rollback.force,
        )
        self._generation = self._previous.generation + (0 if self._previous.order else ORDER_STEP)
        """That of the vnode while it has the order."""

    # -- before the order --------------------------------------------------------------------------

    def check(self) -> None:
        self._send(dry_run=True)
        choice = self.preview.choice
        doubt = describe_doubt(self._vnode, choice)
        for text in (*choice.damage, *doubt, *describe_gaps(choice), *self.preview.gaps()):
            warn(text)
        self.preview.check()
        self.verify()

    def verify(self) -> None:
        if damage := self.preview.reader.check_order(self._vnode, self._order, self._owner.groups):
            raise BackupError(f"{damage[0]}; nothing was changed, so choose another state")

    def show_preview(self) -> dict[str, Any]:
        choice = self.preview.choice
        for damaged in choice.damaged_databases:
            warn(f"{damaged} was already damaged at that time")
        if self._is_older_copy():
            warn(
                f"this is an older copy of the backup= of {self._owner.name}, so the list can lack "
                "newer files.  The worker loads from its own backup, which must have this state too"
            )
        changes = {_decodable(path): change for path, change in self.preview.changes().items()}
        lines = [f"{path} will be {change}" for path, change in changes.items()]
        self._show_list(lines, len(lines), "--dry-run --json lists all")
        newest = self.preview.newest_choice
        moment = f" ({local_time(max(newest.moment, newest.complete_at or 0))})" if newest else ""
        files = "matching files" if self._order.files else "files"
        self._say(f"{files} that are newer than the last backup{moment} will be set aside too")
        if self._owner.groups.exclude:
            self._say(f"excluded files stay in place: {', '.join(self._owner.groups.exclude)}")
        return {
            "vnode": self._vnode,
            "state_number": choice.number,
            "complete_at": choice.complete_at,
            "changes": changes,
        }

    def _is_older_copy(self) -> bool:
        """The worker reports a number only once its own backup has it."""
        reader = Reader(self._rollback.backup, self._rollback.ring, None)
        return reader.sequence_of(self._owner.name) < self._owner.sequence

    def _send(self, dry_run: bool = False) -> None:
        order = self._order
        token = self._previous.token
        fields = {"vnode": self._vnode, "token": token, "manifest": order.manifest}
        request = {**fields, "files": order.files, "dry_run": dry_run}
        checks = {"written_at": order.written_at, "keeps_sets": order.keeps_sets}
        ordering.send(self._ring, "RollBackVnode", self._header, **request, **checks)

    # -- after the order ---------------------------------------------------------------------------

    def carry_out(self, result: dict[str, Any]) -> None:
        try:
            self._send()
            state = wait_for(self._ring, [self._vnode], lambda state: bool(self._refusal(state)))
        except KeyboardInterrupt:
            command = ring_command("recover", self._rollback.ring, "--force")
            warn(f"the rollback continues without this command.  To cancel it, run: {command}")
            raise
        if self._has_order(state) and self._vnode in state.all_missing:
            self._give_up(state, result)
            return
        if self._has_order(state):
            self._show_outcome(state, {**result, "undo": None})
        elif (self._vnode, self._generation) in (state.record.rolled_back or ()):
            self._show_success(state, result, self._owner.wait_for_swap(state))
        else:
            raise Stop(
                exit_codes.CONFLICT,
                f"the rollback of vnode {self._vnode} was cancelled, as by uring ring recover.  It "
                "has changed no file, unless the worker had already begun to swap them.  Check the "
                "tenant's data, and repeat the command if necessary",
            )

    def _has_order(self, state: RingState) -> bool:
        vnode = state.vnodes[self._vnode]
        is_ordered = vnode.order is not None and not vnode.order.is_cancelled
        return is_ordered and vnode.generation == self._generation

    def _refusal(self, state: RingState) -> str:
        outcome = self._owner.outcome(state)
        return outcome.refusal if outcome is not None else ""

    def _give_up(self, state: RingState, result: dict[str, Any]) -> None:
        """Cancel a rollback that keeps failing, because all of its vnode's tenants are closed."""
        vnode = self._vnode
        cause = self._refusal(state) or self._read_cause()
        change_ring(self._ring, "CancelRollback", vnode=vnode, token=state.vnodes[vnode].token)
        after = wait_for(self._ring, [vnode])
        if after.vnodes[vnode].order is not None:
            warn(
                "the swap has begun, so it cannot be cancelled; it continues once the cause is gone"
            )
            self._show_outcome(after, {**result, "undo": None})
            return
        if swap := self._owner.wait_for_swap(after):  # a retry was faster than the cancellation
            self._show_success(after, result, swap)
            return
        self._show_outcome(after, {**result, "undo": None, "cancelled": True})
        process = state.processes[self._owner.name]
        is_certain = self._owner.has_reported and after.has_lease(self._owner.name, process.lease)
        doubt = "" if is_certain else ", unless the worker had already begun to swap them"
        options = "--vnode", str(vnode), "--state", str(self._order.manifest)
        target = f"restored-vnode-{vnode}"
        restore = ring_command("restore", state.name, self._rollback.backup, target, *options)
        raise Stop(
            exit_codes.CONFLICT,
            f"the rollback was cancelled, and has changed no file{doubt}.  The worker "
            f"{self._owner.name} reports: {cause}.  To copy that state's files to a new folder "
            f"instead, run: {restore}",
        )

    def _read_cause(self) -> str:
        orders = read_summary(self._client, self._ring.name).get("orders", ())
        causes = (it["cause"] for it in orders if it["worker"] == self._owner.name and it["cause"])
        return next(causes, "the load has failed, and its log says why")

    def _show_success(
        self, state: RingState, result: dict[str, Any], swap: RollbackOutcome | None
    ) -> None:
        result = {**result, "set_aside": self._show_set_aside(swap), "undo": None}
        if self._is_older_copy():
            warn("to undo this rollback, run another one with the workers' own backup as --from")
        else:
            result["undo"] = explain_undo(
                self._rollback,
                self._order,
                self._previous.token,
                self._owner.groups,
                self.preview.wanted,
            )
        self._show_outcome(state, result)

    def _show_set_aside(self, swap: RollbackOutcome | None) -> dict[str, Any] | None:
        name = self._owner.name
        if swap is None:
            self._say(f"{name} has not listed what it has set aside; see its {REPLACED_NAME}/")
            return None
        folder = f"{REPLACED_NAME}/{swap.folder}" if swap.folder else None
        files = [_decodable(path_of(each)) for each in swap.files]
        if folder is not None:
            self._say(f"{name} has set these files aside, in {folder} in its root:")
            self._show_list([f"  {each}" for each in files], swap.count, "see that folder")
        return {"worker": name, "folder": folder, "count": swap.count, "files": files}

    def _show_outcome(self, state: RingState, result: dict[str, Any]) -> None:
        show_outcome(self._client, self._settings, self._ring, [self._vnode], state, result)

    def _show_list(self, lines: Sequence[str], count: int, advice: str) -> None:
        for line in lines[:LISTED_MAX]:
            self._say(line)
        if more := count - len(lines[:LISTED_MAX]):
            self._say(f"and {more:,} more; {advice}")

    def _say(self, text: str) -> None:
        click.echo(one_line(text), err=self._settings.json)


def _decodable(path: str) -> str:
    return path.encode(errors="backslashreplace").decode()


def _check_size(header: Header, state: RingState, vnode: int) -> None:
    ordering.check_size(header, state)
    if vnode >= header.size:
        raise Stop(exit_codes.BAD_USE, f"the vnodes are numbered from 0 to {header.size - 1}")
