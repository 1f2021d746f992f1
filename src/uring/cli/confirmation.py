"""Asks before a command does something that cannot be undone."""

import sys

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop

yes_option = click.option("--yes", "-y", is_flag=True, help="Do not ask first.")


def confirm(action: str, if_declined: str) -> None:
    """Exit unless the user agrees to ``action``, which is a phrase such as "cancel 3 timers"."""
    if not sys.stdin.isatty():
        raise Stop(exit_codes.BAD_USE, f"this would {action}; add --yes to do so")
    if not click.confirm(f"{action[0].upper()}{action[1:]}?", err=True):
        raise Stop(exit_codes.FAILED, if_declined)
