"""A ring's only worker, which backs up ``FOLDER/vnodes`` until its standard input closes.

python backup_worker.py HOST:PORT RING FOLDER BACKUP
"""

import sys
from pathlib import Path

from uring.client.sync import Client, FolderStorage


def work(endpoint, name, folder, backup):
    storage = FolderStorage(Path(folder, "vnodes"), backup=backup)
    with Client(endpoint) as client:
        ring = client.ring(name)
        ring.create(1)
        with ring.join(storage, worker="a", directory=Path(folder, "ring")):
            sys.stdin.read()


if __name__ == "__main__":
    work(*sys.argv[1:])
    assert "obstore" not in sys.modules, "only the backup's child process may import obstore"
