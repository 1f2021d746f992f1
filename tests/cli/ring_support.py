"""Runs ``uring ring`` without a cluster."""

import io
from typing import Any

from click.testing import CliRunner, Result

from uring.cli.main import main


class Terminal(io.BytesIO):
    def isatty(self) -> bool:
        return True


def uring_ring(*words: str) -> Result:
    return CliRunner().invoke(main, ["-e", "127.0.0.1:1", "ring", *words])


def summary_with(**fields: Any) -> dict[str, Any]:
    """Return the summary of a ring with one worker."""
    worker = {
        "name": "a",
        "alive": True,
        "value": "",
        "ranges": [[0, 3]],
        "kept": [],
        "replaced": [],
        "weight": 1,
        "missing": 0,
        "target": 4,
        "vnodes": 4,
        "can_load": False,
        "backup": None,
        "lacks_backup": False,
        "routing": None,
    }
    return {
        "name": "users",
        "size": 4,
        "hold": True,
        "format": 2,
        "settled": False,
        "suspended": 0,
        "disputed": 0,
        "pending": 0,
        "leftovers": 0,
        "routing": None,
        "workers": [worker],
        "moves": [],
        "orders": [],
        "foreign": [],
        "stuck": [],
        "cause": "",
        "unchecked": "",
        "routing_unchecked": "",
        "error": "",
        **fields,
    }
