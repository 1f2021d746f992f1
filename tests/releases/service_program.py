"""A service with partitions, a ``FolderStorage`` and its backup: ``service_program.py ACTION``.

It runs under ``uring up``, keeps everything in the current directory, and prints a report as JSON.
Each release runs "write" with its own code, so that action uses only the public API of 0.13.0.
"""

import hashlib
import json
import os
import socket
import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

from uring.client.sync import Client, FolderStorage

RING, VNODES = "tenants", 4
PARTITIONS, PAUSED = 8, 3
PAGES = 2304
"""The size of a database for which the backup keeps a mirror."""
WAIT_SECONDS = 60


def uring(*words):
    command = [sys.executable, "-P", "-m", "uring", *map(str, words)]
    return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True)


def wait_until(condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.1)


def describe(path):
    """Return what a move and a restore preserve.  A database keeps its rows, but not its bytes."""
    if path.is_dir():
        return "folder"
    if path.suffix == ".sqlite3":
        with closing(sqlite3.connect(path)) as database:
            notes = [text for (text,) in database.execute("SELECT text FROM notes")]
            found = {
                "notes": notes,
                "check": database.execute("PRAGMA integrity_check").fetchone()[0],
            }
            if database.execute("PRAGMA table_info(pages)").fetchall():
                marked = database.execute("SELECT rowid FROM pages WHERE mark")
                found["marked"] = [number for (number,) in marked]
            return found
    status = path.stat()
    return {
        "sha256": hashlib.sha256(path.read_bytes()).hexdigest(),
        "mode": oct(status.st_mode),
        "modified": int(status.st_mtime),
    }


def files_in(*roots):
    """Describe everything in the vnodes' folders of these roots."""
    return {
        str(path.relative_to(root)): describe(path)
        for root in roots
        for path in sorted(Path(root).glob("[0-9]/**/*"))
        if not path.name.endswith(("-wal", "-shm"))
    }


def restore(*options):
    """Describe the files that the backup returns."""
    with TemporaryDirectory() as target:
        uring("ring", "restore", "backup", target, "--ring", RING, *options)
        return files_in(target)


def wait_for_backup():
    """Return the workers' files when the backup has them all."""
    files = files_in("a/vnodes", "b/vnodes")

    def is_current():
        try:
            return restore() == files
        except subprocess.CalledProcessError:  # before the first round
            return False

    wait_until(is_current)
    return files


def join(ring, name):
    storage = FolderStorage(f"{name}/vnodes", backup="backup", backup_interval=0.5)
    return ring.join(storage, worker=name, directory=f"{name}/ring")


def add_note(path, text):
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("CREATE TABLE IF NOT EXISTS notes (text)")
        database.execute("INSERT INTO notes VALUES (?)", (text,))


def create_files(folder):
    (folder / "uploads" / "empty").mkdir(parents=True)
    (folder / "uploads" / "Zoë's contract").write_text(f"contract of {folder.name}")
    (folder / "uploads" / "deleted").write_text("deleted later")
    (folder / "nothing").touch(mode=0o600)
    with (folder / "sparse").open("wb") as file:
        file.seek(1 << 20)
        file.write(bytes(range(256)))
    add_note(folder / "db.sqlite3", f"first of {folder.name}")


def add_files(folder):
    (folder / "uploads" / "added").write_text(f"added to {folder.name}")
    add_note(folder / "db.sqlite3", f"second of {folder.name}")


def delete_files(folder):
    (folder / "uploads" / "deleted").unlink()


def change_vnodes(workers, change):
    """Call ``change`` with each vnode's folder, and return the files once they are backed up."""
    for name, worker in workers.items():
        for folder in sorted(Path(name, "vnodes").glob("[0-9]")):
            with worker.serving(vnode=int(folder.name)):
                change(folder)
    return wait_for_backup()


def write_ring(ring):
    """Leave states from before and after a move in the backup."""
    Path("backup").mkdir()
    ring.create(VNODES)
    # The large database outlasts the workers, because a checkpoint would replace its patches.
    with ExitStack() as databases, join(ring, "a") as a:
        for vnode in range(VNODES):
            with a.serving(vnode=vnode):
                create_files(Path(f"a/vnodes/{vnode}"))
        wait_for_backup()
        with join(ring, "b") as b:
            assert ring.wait(WAIT_SECONDS)
            # This state has the most files, so it is not pruned.
            earlier = change_vnodes({"a": a, "b": b}, add_files)
            moment = time.time()
            change_vnodes({"a": a, "b": b}, delete_files)
            files = write_large_database(a, databases)
    assert restore("--before", moment) == earlier
    return {"files": files, "earlier": {"before": moment, "files": earlier}}


def write_large_database(worker, databases):
    """Change an open database between rounds, so that a mirror gets the changes from its log.

    The last change touches pages all over the file, which the backup stores as a patch.
    """
    folder = min(Path("a/vnodes").glob("[0-9]"))
    path = folder / "db.sqlite3"
    with worker.serving(vnode=int(folder.name)):
        database = databases.enter_context(closing(sqlite3.connect(path)))
        with database:
            database.execute("CREATE TABLE pages (mark, padding)")
            database.executemany("INSERT INTO pages VALUES (0, ?)", [(bytes(4000),)] * PAGES)
        for text in ("large", "in the log"):
            add_note(path, text)
            wait_for_backup()
        with database:
            database.execute("UPDATE pages SET mark = 2 WHERE rowid % 100 = 0")
        return wait_for_backup()


def work_on_partitions(client, count, work):
    """Call ``work`` once for each partition, until ``count`` of them have been served."""
    partitions, served = client.partitions("jobs", worker="w"), set()

    def serve(part):
        work(part)
        served.add(part.number)
        if len(served) == count:
            partitions.stop()
        part.wait_lost(WAIT_SECONDS)

    partitions.run(serve)


def write_partitions(client):
    tokens = {}

    def save(part):
        part.put(f"checkpoint/{part.number}", f"position {part.number}")
        tokens[part.number] = part.token

    first = client.partitions("jobs", count=PARTITIONS // 2)
    first.run(lambda part: first.stop())
    first.resize(PARTITIONS)
    work_on_partitions(client, PARTITIONS, save)
    uring("partitions", "pause", "jobs", PAUSED)
    return tokens


def write(client):
    return write_ring(client.ring(RING)) | {"tokens": write_partitions(client)}


def read_partitions(client):
    found = {}

    def load(part):
        checkpoint = client.get(f"checkpoint/{part.number}")
        found[part.number] = {"count": part.count, "token": part.token, "checkpoint": checkpoint}

    work_on_partitions(client, PARTITIONS - 1, load)
    return found


def served_files(worker):
    for vnode in range(VNODES):
        with worker.serving(vnode=vnode):
            pass
    return files_in("a/vnodes")


def resume(client):
    """Restart both workers, let one leave, and let the other one continue the backup."""
    ring = client.ring(RING)
    with join(ring, "a") as a, join(ring, "b") as b:
        assert b.leave(WAIT_SECONDS)
        files = served_files(a)
        for vnode in range(VNODES):
            with a.serving(vnode=vnode):
                add_note(f"a/vnodes/{vnode}/db.sqlite3", "after the upgrade")
        wait_for_backup()
    return {"files": files, "partitions": read_partitions(client)}


def recover(client):
    """Let the worker "a" load the vnodes of "b" from the backup."""
    with join(client.ring(RING), "a") as a:
        uring("ring", "recover", "--ring", RING, "--from", "backup", "--lost", "b", "--yes")
        return {"files": served_files(a)}


if __name__ == "__main__":
    socket.gethostname = lambda: "example"  # which the samples store
    os.umask(0o022)
    with Client(timeout=WAIT_SECONDS) as client:
        action = {"write": write, "resume": resume, "recover": recover}[sys.argv[1]]
        print(json.dumps(action(client)))
