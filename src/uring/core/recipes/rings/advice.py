"""The commands that errors and findings recommend for a ring."""

import shlex

FROM_ANOTHER_RING = "comes from another ring of this name"
"""Ends the cause of a suspension for which a wrong disk may be to blame."""


def ring_command(action: str, ring: str, *arguments: str) -> str:
    """Return a shell command for an error message or a finding to recommend."""
    return shlex.join(["uring", "ring", action, "--ring", ring, *arguments])


def missing_ring_text(ring: str) -> str:
    return (
        f"there is no ring {ring!r}.  If the cluster has lost it, restore a backup of the cluster, "
        "or start its earlier workers first.  If all of those are lost, but they had backup=, run: "
        f"{ring_command('recover', ring, '--from', 'BACKUP', '--everything')}.  To install a new "
        f"service, run this once: {ring_command('size', ring, '64')}"
    )


def load_command(ring: str, worker: str, backup: str = "BACKUP") -> str:
    return ring_command("recover", ring, "--from", backup, "--lost", worker)
