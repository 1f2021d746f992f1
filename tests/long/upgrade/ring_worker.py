"""A RingMember that keeps writing to its vnodes, and notes each write, one JSON list per line.

It runs with the client of either release, so it imports nothing else from this checkout:

    python ring_worker.py NAME NOTES ENDPOINT...

Each vnode is a file with one line per write, in the folder NAME next to NOTES.  The program ends
when its standard input is closed.
"""

import json
import os
import random
import sys
import threading
import uuid
from pathlib import Path

from twisted.internet.task import deferLater, react

from uring.client import Client
from uring.client.ring import RingMember

SIZE = 16
TTL = 15
CHUNK_BYTES = 1024
PAUSE_SECONDS = 0.02


class Files:
    def __init__(self, directory, note):
        self.directory = directory
        self.note = note

    def path(self, vnode, state="served"):
        return self.directory / f"{vnode}.{state}"

    def append(self, vnode, data, state="served"):
        with self.path(vnode, state).open("ab") as file:
            file.write(data)

    async def opened(self, vnode):
        if self.path(vnode, "arrived").exists():
            self.path(vnode, "arrived").replace(self.path(vnode))
            self.note("received", vnode)
        self.path(vnode).touch()

    async def frozen(self, vnode):
        """Do nothing, because writes are synchronous."""

    async def chunk(self, vnode, number):
        return self.path(vnode).read_bytes()[number * CHUNK_BYTES :][:CHUNK_BYTES] or None

    async def closed(self, vnode):
        self.path(vnode).unlink()

    async def begin(self, vnode, source, began):
        self.path(vnode, "arrived").unlink(missing_ok=True)
        self.path(vnode, "arriving").write_bytes(b"")
        return 0

    async def store(self, vnode, began, number, data):
        self.append(vnode, data, "arriving")

    async def complete(self, vnode, began):
        self.path(vnode, "arriving").replace(self.path(vnode, "arrived"))


def end_with_parent():
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


async def main(reactor, name, path, *endpoints):
    threading.Thread(target=end_with_parent, daemon=True).start()
    directory = Path(path).with_name(name)
    directory.mkdir(exist_ok=True)
    with open(path, "a") as notes:

        def note(*fields):
            print(json.dumps(fields), file=notes, flush=True)

        files = Files(directory, note)
        client = Client(*endpoints, reactor=reactor, timeout=5)
        member = RingMember(client, name, "127.0.0.1", 0, name, files, ttl=TTL, weight=2)
        await member.start()
        while True:
            vnode = random.randrange(SIZE)
            if member.serves(vnode):
                value = uuid.uuid4().hex
                files.append(vnode, f"{value}\n".encode())
                note("stored", vnode, value)
            await deferLater(reactor, PAUSE_SECONDS)


if __name__ == "__main__":
    react(main, sys.argv[1:])
