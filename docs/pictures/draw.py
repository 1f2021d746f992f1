"""Draws the pictures of the manual and of the README: ``python docs/pictures/draw.py``."""

import sys
from pathlib import Path

from diagrams import databases, internals, introduction, rings, routing, strategies

HERE = Path(__file__).parent
PICTURES = {
    "overview.svg": introduction.overview,
    "forwarding.svg": routing.forwarding,
    "key-states.svg": routing.key_states,
    "drain.svg": routing.drain,
    "vnodes.svg": rings.vnodes,
    "strategies.svg": strategies.picture,
    "ring-backup.svg": rings.backup,
    "fencing.svg": databases.fencing,
    "transaction.svg": databases.transaction,
    "outbox.svg": databases.outbox,
    "packages.svg": internals.packages,
    "put.svg": internals.put,
    "membership.svg": internals.membership,
    "jobs.svg": internals.jobs,
}


def main() -> None:
    """Write the pictures.  With ``--check``, only check that the files are up to date."""
    for name, draw in PICTURES.items():
        file, text = HERE / name, str(draw())
        if "--check" not in sys.argv:
            file.write_text(text, "utf-8")
        elif file.read_text("utf-8") != text:
            sys.exit(f"{file} is out of date: run this script without --check")


if __name__ == "__main__":
    main()
