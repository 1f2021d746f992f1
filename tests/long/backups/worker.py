"""A worker process: ``python -m tests.long.backups.worker NAME DISK PORT TTL STORAGE``.

STORAGE has the options of ``FolderStorage`` in JSON.  The latest release runs this program, too.
A request is ``POST /ACTION/VNODE/KIND`` with the action's options in JSON, or ``POST /leave``.
"""

import json
import logging
import socket
import sys
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.long.backups import RING, breakpoints
from tests.long.backups.history import Journal, new_id
from tests.long.backups.tenants import ABSENT, TENANTS, Tenant
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring import __version__
from uring.client.sync import Client, Conflict, FolderStorage, LockLost, NotOwner, Unavailable


class Actions:
    """Each action returns the times of its commits."""

    def __init__(self, disk, storage):
        self._storage = storage
        self.journal = Journal(Path(), disk)
        self._locks = {tenant: threading.Lock() for tenant in TENANTS}
        self._readers = {}
        self._left_open = {}

    def run(self, action, tenant, options):
        files = tenant.files(self._storage.path(tenant.vnode).parent)
        return getattr(self, action)(tenant, files, **options)

    def write(self, tenant, files, commits=1, seconds=0, pause=0):
        """Use one connection for transactions that each take ``seconds``, followed by ``pause``."""
        times = {}
        with self._locks[tenant], files.opened():
            for _ in range(commits):
                count, before = files.last()
                write = new_id()
                self.journal.attempt(tenant, write, before, write)
                files.append(count, write, seconds)
                times[write] = time.time()
                time.sleep(pause)
        return times

    def delete(self, tenant, files):
        with self._locks[tenant]:
            write = new_id()
            self.journal.attempt(tenant, write, None, ABSENT)
            files.delete()
            return {write: time.time()}

    def upload(self, tenant, files, number, seconds=0):
        files.add(number, seconds)
        return {}

    def delete_upload(self, tenant, files, number):
        files.remove(number)
        return {}

    def begin_read(self, tenant, files):
        """Keep a read transaction open until ``end_read``."""
        ended = threading.Event()
        with files.connect() as db:
            db.execute("BEGIN")
            db.execute("SELECT count(*) FROM writes").fetchall()
            self._readers[tenant] = ended
            print(f"reading {tenant}.")
            ended.wait(WAIT_SECONDS)
        return {}

    def end_read(self, tenant, files):
        self._readers.pop(tenant).set()
        return {}

    def leave_open(self, tenant, files):
        self._left_open[tenant] = files.path.open("r+b")
        return {}

    def close(self, tenant, files):
        self._left_open.pop(tenant).close()
        return {}


class Service(ThreadingHTTPServer):
    request_queue_size = socket.SOMAXCONN

    def __init__(self, disk, port, storage_options):
        super().__init__(("127.0.0.1", port), Handler)
        self.storage = FolderStorage(f"{disk}/vnodes", **storage_options)
        self.worker = None
        self.must_leave = threading.Event()
        self._actions = Actions(disk, self.storage)

    def serve(self, action, tenant, options):
        with self.worker.serving(vnode=tenant.vnode):
            commits = self._actions.run(action, tenant, options)
        self._actions.journal.acknowledge(commits)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        options = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/leave":
            self._respond(200)
            self.server.must_leave.set()
            return
        _, action, vnode, kind = self.path.split("/")
        try:
            self.server.serve(action, Tenant(int(vnode), kind), options)
        except NotOwner as error:
            self._respond(307, error.owner.value + self.path)
        except Unavailable, LockLost, Conflict:
            self._respond(503)
        else:
            self._respond(200)

    def _respond(self, status, location=""):
        self.send_response_only(status)
        self.send_header("Location", location)
        self.send_header("Content-Length", "0")
        self.end_headers()


def main(name, disk, port, ttl, storage):
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    breakpoints.install()
    options = {"worker": name, "directory": f"{disk}/ring", "value": f"http://127.0.0.1:{port}"}
    service = Service(disk, int(port), json.loads(storage))
    with service, Client() as client, ExitStack() as stack:

        def join():
            worker = client.ring(RING).join(service.storage, ttl=float(ttl), **options)
            return stack.enter_context(worker)

        # On a busy machine, the short lease can expire during the join.
        service.worker = wait_until(join, "the join", ignoring=Unavailable)
        threading.Thread(target=service.serve_forever, daemon=True).start()
        print(f"{name} has joined with uring {__version__}")
        service.must_leave.wait()
        service.worker.leave()
        time.sleep(0.2)  # redirects the requests that are still on their way


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except Conflict as error:
        sys.exit(f"refused: {error}")
