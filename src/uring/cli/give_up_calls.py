"""Reads and describes a timer's calls of ``on_give_up``, for ``uring timers show``."""

from __future__ import annotations

from typing import Any

from uring.cli.job_history import traceback_text
from uring.cli.output import local_time, one_line
from uring.cli.progress import warn
from uring.client.internal import requester_of
from uring.client.sync import Client
from uring.errors import Forbidden, NotFound
from uring.utils.runtime import threaded


def read_calls(client: Client, set_name: str, timer: str) -> list[dict[str, Any]]:
    """Return the calls that have not succeeded yet.  Nodes up to 0.7 report none."""
    fields = {"name": set_name, "timer": timer}
    try:
        found = threaded.run(requester_of(client)("GetTimer", fields))
    except NotFound:
        return []
    except Forbidden as error:
        warn(f"calls of on_give_up are not shown: {error}")
        return []
    if found.get("more_give_up_calls"):
        warn("the timer may have more calls of on_give_up than are shown")
    return list(found.get("give_up_calls", ()))


def call_text(call: dict[str, Any]) -> str:
    lines = {
        "callback": f"on_give_up is {call['status']}",
        "run id": call["run_id"],
        "since": local_time(call["since"]),
        "attempts": call["attempts"],
        "next": local_time(call["next"]),
        "error": call["error"],
    }
    text = "\n".join(f"{label:9} {one_line(value)}" for label, value in lines.items() if value)
    return f"{text}\n\n{traceback_text(call['traceback'])}" if call["traceback"] else text
