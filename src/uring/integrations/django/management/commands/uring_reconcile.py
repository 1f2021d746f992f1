"""The ``manage.py uring_reconcile`` command, which compares timers and items with the data."""

import traceback
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser

from uring.errors import UringError
from uring.integrations.application.reconciliation.report import Reconciliation
from uring.integrations.django.reconciliation import reconcile_project

LISTED_MAX = 20
"""How many differences of each kind are listed, unless the verbosity is 2 or more."""


class Command(BaseCommand):
    help = (
        "Compares timers and items with what the sets' expected functions yield. Without --apply, "
        "it changes nothing, and exits with 1 if there are differences."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--apply",
            action="store_true",
            help="Set what is missing or changed, and clear the alarm about a divergence.",
        )
        parser.add_argument(
            "--remove", action="store_true", help="With --apply, also remove what is extra."
        )
        parser.add_argument(
            "--force",
            action="store_true",
            help="With --apply, also repair retrying and given-up timers. Use it after a restore.",
        )

    def handle(self, *arguments: Any, **options: Any) -> None:
        apply = options["apply"]
        remove = options["remove"]
        force = options["force"]
        verbosity = options["verbosity"]
        for option in ("remove", "force"):
            if options[option] and not apply:
                raise CommandError(f"--{option} needs --apply", returncode=2)

        def show_progress(line: str) -> None:
            if verbosity:
                self.stderr.write(line, style_func=str)

        try:
            report, left = reconcile_project(apply, remove, force, show_progress)
        # Python would exit with 1, which means that there are differences.
        except Exception as error:
            if not isinstance(error, UringError):
                self.stderr.write(traceback.format_exc())
            partly = " completely, although some may have changed" if apply else ""
            text = f"the sets were not reconciled{partly}: {error}"
            raise CommandError(text, returncode=2) from None
        self._show(report, None if verbosity > 1 else LISTED_MAX)
        if apply:
            if retried := len(report.given_up) - len(left.given_up):
                self.stdout.write(f"Retried {retried:,} of the given-up timers.")
            for line in _advice(left, force) or ["Repaired, and cleared any alarm."]:
                self.stdout.write(line)
        elif report.has_differences:
            needed = "--apply --remove" if report.extra else "--apply"
            raise CommandError(f"there are differences; pass {needed} to repair them")

    def _show(self, report: Reconciliation, limit: int | None) -> None:
        kinds = {"missing": report.missing, "changed": report.changed, "extra": report.extra}
        if report.given_up or report.skipped:
            kinds |= {"given up": report.given_up, "skipped": report.skipped}
        for kind, entries in kinds.items():
            for set_name, name in entries[:limit]:
                self.stdout.write(f"{kind}: {name!r} in {set_name}")
            if limit is not None and len(entries) > limit:
                self.stdout.write(f"{kind}: {len(entries) - limit:,} more; list them with -v 2")
        if report.unchecked:
            self.stdout.write(f"Not compared, for lack of @expected: {', '.join(report.unchecked)}")
        self.stdout.write(", ".join(f"{len(kinds[kind]):,} {kind}" for kind in kinds) + ".")


def _advice(left: Reconciliation, force: bool) -> list[str]:
    """Return a line for each kind of thing that a repair has left, with what helps."""
    later = "Try again when their jobs and on_give_up callbacks have finished."
    lines = []
    if left.extra:
        lines.append(f"Left: {len(left.extra):,} extra. Pass --remove to remove them.")
    if left.given_up:
        remedy = later if force else "Pass --force to retry them."
        lines.append(f"Left: {len(left.given_up):,} given up. {remedy}")
    if left.skipped:
        remedy = later if force else "Pass --force to repair those that are not running."
        lines.append(f"Left: {len(left.skipped):,} skipped, whose sets keep any alarm. {remedy}")
    if left.unchecked:
        lines.append(
            f"Left unchecked: {', '.join(left.unchecked)}. Any alarm is cleared, but lost work is "
            "recovered only in sets with an @expected function."
        )
    return lines
