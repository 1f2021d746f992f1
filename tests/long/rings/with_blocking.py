"""The example's service in blocking code, with a thread for each request."""

import socket
import threading
import time
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from msgspec import msgpack

from tests.long.rings import LINGER_SECONDS, RING
from tests.long.rings.storage import Storage
from tests.long.rings.twins import database_path, join_options
from uring.client.sync import Client, LockLost, NotOwner, Unavailable


class BlockingStorage:
    """The same table and pieces as Storage.  Each call connects, since any thread may make it."""

    def __init__(self, path):
        self._path = path
        self._lock = threading.Lock()

    @contextmanager
    def opened(self):
        with self._lock:
            storage = Storage(self._path)
            with closing(storage.db):
                yield storage

    def dump(self, vnode):
        with self.opened() as storage:
            rows = storage.db.execute("SELECT * FROM items WHERE vnode = ?", (vnode,)).fetchall()
        # Small pieces let a fault interrupt a transfer in the middle.
        for start in range(0, len(rows), 5):
            yield msgpack.encode(rows[start : start + 5])

    def load(self, vnode, piece):
        with self.opened() as storage:
            storage.put(msgpack.decode(piece))

    def drop(self, vnode):
        with self.opened() as storage, storage.db:
            storage.db.execute("DELETE FROM items WHERE vnode = ?", (vnode,))

    def has_data(self, vnode):
        with self.opened() as storage:
            return storage.has_rows(vnode)


class Server(ThreadingHTTPServer):
    request_queue_size = socket.SOMAXCONN

    def __init__(self, port, storage):
        super().__init__(("127.0.0.1", port), Handler)
        self.storage = storage
        self.worker = None
        self.left = threading.Event()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self._serve(None)

    def do_PUT(self):
        self._serve(self.rfile.read(int(self.headers["Content-Length"])))

    def do_POST(self):
        self.server.worker.leave()
        self.server.left.set()
        self._respond(200)

    def _serve(self, body):
        key = self.path.removeprefix("/keys/")
        try:
            with self.server.worker.serving(key) as vnode, self.server.storage.opened() as storage:
                if body is not None:
                    storage.put([(vnode, key, body)])
                value = storage.get(vnode, key)
        except NotOwner as error:
            self._respond(307, location=error.owner.value + self.path)
        except (Unavailable, LockLost) as error:
            self._respond(503, str(error).encode())
        else:
            self._respond(404 if value is None else 200, value or b"")

    def _respond(self, status, body=b"", location=None):
        self.send_response_only(status)
        if location:
            self.send_header("Location", location)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main(name, port):
    storage = BlockingStorage(database_path(name))
    with (
        Server(port, storage) as server,
        Client() as client,
        client.ring(RING).join(storage, **join_options(name, port)) as server.worker,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(f"{name} has joined")
        server.left.wait()
        time.sleep(LINGER_SECONDS)
        server.shutdown()
