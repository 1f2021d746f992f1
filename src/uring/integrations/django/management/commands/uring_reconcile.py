"""The ``manage.py uring_reconcile`` command, which compares timers and items with the data."""

from __future__ import annotations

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

    def handle(self, *arguments: Any, **options: Any) -> None:
        apply = options["apply"]
        remove = options["remove"]
        verbosity = options["verbosity"]
        if remove and not apply:
            raise CommandError("--remove needs --apply", returncode=2)

        def show_progress(line: str) -> None:
            if verbosity:
                self.stderr.write(line, style_func=str)

        try:
            report = reconcile_project(apply, remove, show_progress)
        # Python would exit with 1, which means that there are differences.
        except Exception as error:
            if not isinstance(error, UringError):
                self.stderr.write(traceback.format_exc())
            raise CommandError(f"the sets were not reconciled: {error}", returncode=2) from None
        self._show(report, None if verbosity > 1 else LISTED_MAX)
        if apply:
            kept = " Pass --remove for the extra ones." if report.extra and not remove else ""
            self.stdout.write(f"Repaired, and cleared the alarm.{kept}")
        elif report.has_differences:
            raise CommandError("there are differences; pass --apply to repair them")

    def _show(self, report: Reconciliation, limit: int | None) -> None:
        kinds = {"missing": report.missing, "changed": report.changed, "extra": report.extra}
        for kind, entries in kinds.items():
            for set_name, name in entries[:limit]:
                self.stdout.write(f"{kind}: {name!r} in {set_name}")
            if limit is not None and len(entries) > limit:
                self.stdout.write(f"{kind}: {len(entries) - limit:,} more; list them with -v 2")
        if report.unchecked:
            self.stdout.write(f"Not compared, for lack of @expected: {', '.join(report.unchecked)}")
        self.stdout.write(", ".join(f"{len(kinds[kind]):,} {kind}" for kind in kinds) + ".")
