"""A sharded service with two workers: ``ring_program.py ACTION FOLDER ENDPOINT``.

Each release runs "write" with its own code, so that action uses only the public API of 0.9.0.
"""

import json
import shutil
import socket
import sys
from pathlib import Path

from uring.client.sync import Client

RING = "stored"
SIZE = 8
WAIT_SECONDS = 60


class Files:
    def __init__(self, folder):
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)

    def path(self, vnode):
        return self.folder / str(vnode)

    def dump(self, vnode):
        yield self.path(vnode).read_bytes()

    def load(self, vnode, piece):
        self.path(vnode).write_bytes(piece)

    def drop(self, vnode):
        self.path(vnode).unlink(missing_ok=True)

    def has_data(self, vnode):
        return self.path(vnode).exists()


def join(ring, folder, name):
    return ring.join(Files(folder / name), worker=name, directory=folder / name / "ring")


def fill(worker, folder, text):
    for vnode in worker.vnodes:
        with worker.serving(vnode=vnode):
            Files(folder).path(vnode).write_text(f"{text} of {vnode}")


def write(ring, folder):
    ring.create(SIZE)
    with join(ring, folder, "a") as first:
        fill(first, folder / "a", "data")
        with join(ring, folder, "b"):
            assert ring.wait(WAIT_SECONDS)


def write_rivals(ring, folder):
    """Put back the disk of "a" from before "b" got its vnodes, and changed them."""
    ring.create(SIZE)
    with join(ring, folder, "a") as first:
        fill(first, folder / "a", "data")
    earlier = shutil.copytree(folder / "a", folder / "earlier")
    with join(ring, folder, "a"), join(ring, folder, "b") as second:
        assert ring.wait(WAIT_SECONDS)
        fill(second, folder / "b", "later data")
    shutil.rmtree(folder / "a")
    earlier.rename(folder / "a")


def upgrade(ring, folder):
    with join(ring, folder, "a"), join(ring, folder, "b"):
        assert ring.wait(WAIT_SECONDS)
        ring.upgrade()


def read(ring, folder):
    """Restart both workers, let one leave, and print what the other one serves."""
    with join(ring, folder, "a") as first, join(ring, folder, "b") as second:
        assert second.leave(WAIT_SECONDS)
        found = []
        for vnode in range(ring.size):
            with first.serving(vnode=vnode):
                found.append(Files(folder / "a").path(vnode).read_text())
    print(json.dumps(found))


if __name__ == "__main__":
    socket.gethostname = lambda: "example"  # which the samples store
    action, folder, endpoint = sys.argv[1:]
    with Client(endpoint, timeout=WAIT_SECONDS) as client:
        actions = {"write": write, "write-rivals": write_rivals, "upgrade": upgrade, "read": read}
        actions[action](client.ring(RING), Path(folder))
