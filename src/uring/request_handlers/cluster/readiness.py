"""The checks of /readyz, which decide whether a node is ready to serve clients."""

from collections.abc import Mapping
from typing import Any

from uring.core.engine.interface import Engine
from uring.request_handlers.arguments import Outcome, Task

DISK_FREE_BYTES_MIN = 64 * 2**20
"""The "disk" check fails if fewer bytes than this are free, as the node is then about to stop."""
BEHIND_MAX = 10_000
"""The "applied" check fails if more committed entries than this are waiting to be applied."""

TOLERATED = ("disk", "alarms")
"""Checks whose failure does not make a node unready.

A full disk or an etcd alarm can hit all nodes at the same time.  Marking them all unready would
stop all traffic, although they can still serve reads and deletes.
"""

type Checks = Mapping[str, tuple[bool, str]]
"""Maps each check's name to whether it passed and a detail message."""


def ready(status: dict[str, Any], disk_free: float) -> Checks:
    """Evaluate the /readyz checks for a node with this ``status``."""
    behind = status["commit_index"] - status["applied_index"]
    is_member = status["role"] != "NonMember"
    unavailable = status["unavailable"]
    is_full = 0 <= disk_free < DISK_FREE_BYTES_MIN or "space" in status["fault_codes"]
    is_faulty = any(code not in ("space", "alarm") for code in status["fault_codes"])
    # Include the cluster ID, so that even a client without a token can verify that it has reached
    # the right cluster.
    member = f"node {status['id']} of cluster {status['cluster']}" if is_member else unavailable
    faults = f"{', '.join(status['fault_codes'])}: {'; '.join(status['faults'])}"
    left = [f"{int(disk_free)} bytes left"] if disk_free >= 0 else []
    space = "; ".join([*left, *status["faults"]])
    checks = {
        "member": (is_member, member),
        "leader": (status["leader"] is not None, "" if status["leader"] else "none known"),
        "caught-up": (unavailable is None, (is_member and unavailable) or ""),
        "applied": (behind <= BEHIND_MAX, f"{behind} behind" if behind > BEHIND_MAX else ""),
        "faults": (not is_faulty, faults if is_faulty else ""),
        "disk": (not is_full, space if is_full else ""),
    }
    if status.get("engine"):
        alarm = dict(zip(status["fault_codes"], status["faults"], strict=True)).get("alarm", "")
        checks["alarms"] = (not alarm, alarm)
    return checks


def report(checks: Checks, verbose: bool) -> tuple[int, str]:
    """Return the HTTP status and body for /readyz.

    The body lists the failed checks if the node is not ready, or all checks if ``verbose``.
    """
    is_ready = all(is_ok or name in TOLERATED for name, (is_ok, _) in checks.items())
    lines = []
    for name, (is_ok, detail) in checks.items():
        if verbose or not (is_ok or is_ready):
            result = f"[+]{name} ok" if is_ok else f"[-]{name} failed"
            lines.append(f"{result}: {detail}" if detail else result)
    lines.append("ok\n" if is_ready else "not ready\n")
    return 200 if is_ready else 503, "\n".join(lines)


class GetChecks(Task, frozen=True):
    verbose: bool = False

    async def run(self, engine: Engine) -> Outcome:
        checks = ready(engine.status(), engine.gauges()["disk_free_bytes"])
        return *report(checks, self.verbose), None
