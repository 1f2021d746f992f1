"""Processes that write to a ledger, each kind in its own way."""

import multiprocessing
import os
import random
import signal
import time
from contextlib import contextmanager
from typing import NamedTuple

from tests.long.databases import ledger
from tests.long.databases.libraries import run
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS

FORK = multiprocessing.get_context("fork")
SPILLING = ("cache_size = 1",)
"""Makes SQLite write pages before their transaction commits."""
UNSYNCED = (*SPILLING, "synchronous = OFF")
SHORT_LOG = ("wal_autocheckpoint = 20",)
TRUNCATE_LOG = "PRAGMA wal_checkpoint(TRUNCATE)"
RESIZING = (
    "CREATE TABLE IF NOT EXISTS more AS SELECT * FROM accounts",
    "DROP TABLE IF EXISTS more",
)


class Kind(NamedTuple):
    mode: str
    pragmas: tuple = ()
    processes: int = 1
    transactions: int = 10**9
    """For each connection."""
    duration: float = 0
    """The mean time for which a transaction stays open after its writes."""
    pause: float = 0.004
    """The mean time between transactions."""
    chores: tuple = ()
    """Statements, one of which follows every third transaction."""
    is_killed: bool = False
    replaces_file: bool = False
    """Whether each connection ends with a compacted copy taking the file's place."""


KINDS = {
    "WAL, busy": Kind("WAL", (*UNSYNCED, "wal_autocheckpoint = 200"), pause=0.0005),
    "WAL, short log": Kind("WAL", (*SHORT_LOG, "journal_size_limit = 0"), pause=0.001),
    "WAL, truncating": Kind("WAL", chores=(TRUNCATE_LOG,)),
    "WAL, reconnecting": Kind("WAL", transactions=1, pause=0.01),
    "WAL, overlapping": Kind("WAL", processes=3, transactions=2, pause=0.01),
    "WAL, pool": Kind("WAL", SHORT_LOG + SPILLING, processes=3),
    "WAL, exclusive": Kind("WAL", ("locking_mode = EXCLUSIVE",)),
    "WAL, vacuuming": Kind("WAL", transactions=20, chores=("VACUUM", TRUNCATE_LOG)),
    "WAL, spilling": Kind("WAL", UNSYNCED, duration=0.03),
    "WAL, resizing": Kind("WAL", ("wal_autocheckpoint = 5000",), chores=(*RESIZING, "VACUUM")),
    "WAL, replacing": Kind("WAL", transactions=30, replaces_file=True),
    "WAL, killed": Kind("WAL", SHORT_LOG + SPILLING, is_killed=True),
    "WAL, overlapping and killed": Kind("WAL", SHORT_LOG + UNSYNCED, processes=2, is_killed=True),
    "DELETE, overlapping": Kind("DELETE", SPILLING, processes=2, transactions=1, pause=0.015),
    "DELETE, vacuuming and killed": Kind("DELETE", chores=("VACUUM",), is_killed=True),
    "DELETE, unsynced and killed": Kind("DELETE", UNSYNCED, duration=0.005, is_killed=True),
    "TRUNCATE, busy": Kind("TRUNCATE", UNSYNCED, pause=0.001),
    "TRUNCATE, killed": Kind("TRUNCATE", SPILLING, is_killed=True),
    "PERSIST, killed": Kind("PERSIST", SPILLING, is_killed=True),
    "PERSIST, unsynced": Kind("PERSIST", ("synchronous = OFF",), duration=0.005),
    # In these two modes, a kill would corrupt the live database.
    "MEMORY": Kind("MEMORY", UNSYNCED, duration=0.015, pause=0.01),
    "OFF": Kind("OFF", UNSYNCED, duration=0.015, pause=0.01),
    "changing modes": Kind(
        "DELETE", chores=tuple(f"PRAGMA journal_mode = {it}" for it in ("WAL", "DELETE", "PERSIST"))
    ),
}


class Writers:
    def __init__(self, kind, connect, path):
        self._kind = kind
        self._connect = connect
        self._path = path
        self._processes = [FORK.Process(target=self._supervise) for _ in range(kind.processes)]
        # These have no locks, because a killed process would keep them.
        self._commits = FORK.RawValue("q")
        self._deadline = FORK.RawValue("d", time.monotonic() + TEST_SECONDS)

    @property
    def commits(self):
        return self._commits.value

    @property
    def have_failed(self):
        return any(each.exitcode for each in self._processes)

    @contextmanager
    def running(self):
        for each in self._processes:
            each.start()
        try:
            yield self
        finally:
            self._deadline.value = 0
            for each in self._processes:
                each.join()

    def _must_stop(self):
        return time.monotonic() > self._deadline.value

    def _supervise(self):
        while not self._must_stop():
            writer = FORK.Process(target=self._write)
            writer.start()
            writer.join()
            assert writer.exitcode in (0, -signal.SIGALRM), "a writer has failed"
            _sleep_about(0.02)  # so that some copies see what the kill has left

    def _write(self):
        kind = self._kind
        if kind.is_killed:
            # Without a handler, this signal is as abrupt as SIGKILL.
            signal.setitimer(signal.ITIMER_REAL, random.uniform(0.001, 0.06))
        # A lone writer with WAL has nothing to wait for, unless the copier is in its way.
        timeout = 0 if kind.mode == "WAL" and kind.processes == 1 else WAIT_SECONDS
        replacement = f"{self._path}.part"
        while not self._must_stop():
            with self._connect(self._path, timeout) as db:
                for pragma in (*kind.pragmas, f"journal_mode = {kind.mode}"):
                    run(db, f"PRAGMA {pragma}")
                self._transact(db)
                for _ in range(kind.transactions - 1):
                    if self._must_stop():
                        return
                    _sleep_about(kind.pause)
                    self._transact(db)
                if kind.replaces_file:
                    run(db, "VACUUM INTO ?", replacement)
            if kind.replaces_file:
                os.replace(replacement, self._path)
            _sleep_about(kind.pause)

    def _transact(self, db):
        kind = self._kind
        seconds = kind.duration * random.expovariate(1)
        if kind.mode != "OFF" and random.random() < 0.15:  # a rollback needs a journal
            ledger.roll_back(db, seconds)
        else:
            self._commits.value = max(ledger.commit(db, seconds), self.commits)
        if kind.chores and random.random() < 1 / 3:
            run(db, random.choice(kind.chores))


def _sleep_about(seconds):
    time.sleep(seconds * random.expovariate(1))
