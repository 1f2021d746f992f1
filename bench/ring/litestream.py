"""Litestream, which replicates one SQLite database to a folder."""

import json
import sqlite3
import subprocess
import zlib
from contextlib import ExitStack, closing
from pathlib import Path

from bench.cluster import ClusterFailed
from bench.ring.backups import POLL_SECONDS, poll
from bench.ring.tenants import INTERVAL_SECONDS
from bench.ring.workers import MOVE_SECONDS_MAX
from tests.support.programs import Program, find

NAME = "litestream"
_COMPACTION_LEVELS = (1, 2, 3)
_SNAPSHOT_LEVEL = 9


def version() -> str:
    return subprocess.check_output([find(NAME), "version"], text=True).strip()


def _checksum(path: Path) -> int:
    checksum = 0
    with closing(sqlite3.connect(path)) as database:
        for (text,) in database.execute("SELECT text FROM notes ORDER BY rowid"):
            checksum = zlib.crc32(text, checksum)
    return checksum


class Litestream(ExitStack):
    """It is measured with its default settings, except that it syncs at our backup's interval."""

    def __init__(self, database: Path, place: Path) -> None:
        super().__init__()
        self._database = database
        self.replica = place / "replica"
        self._settings = place / "litestream.yml"
        command = [find(NAME), "replicate", "-config", self._settings]
        self._program = Program(command, place / "litestream.log")
        self.callback(self._program.kill)

    @property
    def pid(self) -> int:
        return self._program.pid

    def start(self) -> None:
        """Return when the first copy has passed through all levels.

        Each level rewrites that copy once, by default within 30 s, 5 minutes and an hour.  A first
        run with short intervals keeps this work out of the measurement.
        """
        self._launch(levels=[{"interval": f"{level}s"} for level in _COMPACTION_LEVELS])
        self._wait_for_levels(*_COMPACTION_LEVELS)
        self._stop()
        self._launch()
        self._wait_for_levels(_SNAPSHOT_LEVEL)

    def full_copies(self) -> set[Path]:
        """Return the replica's files that are about as large as the database."""
        size = 0.9 * self._database.stat().st_size
        return {it for it in self.replica.glob("ltx/*/*.ltx") if it.stat().st_size > size}

    def stop_and_verify(self) -> None:
        """Raise ClusterFailed unless a restore has the same rows as the database."""
        self._stop()
        restored = self.replica.with_name("restored.sqlite3")
        command = [find(NAME), "restore", "-config", self._settings, "-o", restored, self._database]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode or _checksum(restored) != _checksum(self._database):
            raise ClusterFailed(f"litestream restore lacks rows: {done.stderr[-500:]}")

    def _launch(self, **settings: object) -> None:
        replica = {"path": str(self.replica), "sync-interval": f"{INTERVAL_SECONDS}s"}
        settings["dbs"] = [{"path": str(self._database), "replica": replica}]
        self._settings.write_text(json.dumps(settings))  # JSON is valid YAML
        self._program.log.write_bytes(b"")
        self._program.start()

    def _stop(self) -> None:
        self._program.process.terminate()
        self._program.process.wait(MOVE_SECONDS_MAX)

    def _wait_for_levels(self, *levels: int) -> None:
        def is_done() -> bool:
            if self._program.has_exited:
                raise ClusterFailed(f"Litestream has exited: {self._program.output[-500:]}")
            has_files = all(any(self.replica.glob(f"ltx/{level}/*.ltx")) for level in levels)
            return has_files and "replica sync" in self._program.output

        poll("Litestream's first copy", is_done, POLL_SECONDS)
