"""A worker with a backup: ``python -m tests.long.databases.worker``.  The run writes its files."""

import logging
import signal
import sys

from tests.long.databases import KEEP_SECONDS, RING
from uring.client.sync import Client, FolderStorage

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    storage = FolderStorage(
        "vnodes", backup="backup", backup_interval=0.1, backup_keep=KEEP_SECONDS
    )
    with (
        Client() as client,
        client.ring(RING).join(storage, worker="a", directory="ring") as worker,
    ):
        with worker.serving(vnode=0):
            storage.path(0)  # creates the folder
        signal.pause()
