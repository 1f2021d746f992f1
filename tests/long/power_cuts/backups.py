"""Starts the run from a backup, and notices if the backup's keys change."""

import hashlib
import subprocess
import sys
from contextlib import closing
from itertools import chain
from pathlib import Path

from tests.long.faults.nodes import Slot
from tests.long.power_cuts.ledger import PREFIX
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.raft_node.store.directory import open_directory


def restore(backup: Path, slot: Slot, seconds: float) -> None:
    options = f"--id={slot.node_id}", f"--advertise={slot.address}", f"--data-dir={slot.data}"
    words = [sys.executable, "-m", "uring", "restore", str(backup), *options]
    subprocess.run(words, stdin=subprocess.DEVNULL, timeout=seconds, check=True)


def other_keys(slot: Slot) -> tuple[int, str]:
    """Return the number and the hash of a stopped node's keys, apart from the run's own."""
    own = CLIENT + PREFIX.encode()
    count, digest = 0, hashlib.sha256()
    with closing(open_directory(slot.data, slot.node_id)) as directory:
        iterate = directory.state.iterate
        for key, record in chain(iterate(CLIENT, stop=own), iterate(CLIENT, start=after(own))):
            count += 1
            digest.update(b"%d %d %b%b" % (len(key), len(record), key, record))
    return count, digest.hexdigest()
