"""Backs up a ring worker's SQLite databases: many of which a few are busy, or one large one."""

import os
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path

from bench.cluster import (
    ClusterFailed,
    cpu_seconds_of,
    exact_cpu_seconds_of,
    megabytes_of,
    written_bytes_of,
)
from bench.ring.tenants import INTERVAL_SECONDS, KEYED_ROW, ROW_BYTES
from bench.ring.workers import MOVE_SECONDS_MAX, Library
from bench.routing.servers import Server, Servers
from bench.workloads import Figures
from uring.client.ring_files.backups.shared.format import HEADER_NAME
from uring.client.sync import Client

CHILD_PROGRAM = b".backups.copier"
"""The end of the module's name, which a baseline can have in another package."""
VNODES = 256
KEYS_PER_DATABASE = 50
"""With the default of ``--keys``, there are 2,000 databases."""
DATABASES_PER_BUSY = 100
BUSY_ROWS = 10_000
QUIET_ROWS = 10
JOURNAL_MODES = ("wal", "delete")
WRITE_INTERVAL_SECONDS = 0.2
"""The time between two requests of one busy tenant."""
WARM_UP_SECONDS = 2 * INTERVAL_SECONDS
STEADY_SECONDS = 6 * INTERVAL_SECONDS
"""A multiple of the interval, so that it always has the same number of rounds."""
PLAIN_LOAD_SECONDS = 2 * INTERVAL_SECONDS
IDLE_SECONDS = 2 * INTERVAL_SECONDS
"""A multiple of the interval, so that it always has the same number of rounds."""
PLAIN_IDLE_SECONDS = INTERVAL_SECONDS
POLL_SECONDS = 0.25
GROWTH = 10
DEFAULT_KEYS = 100_000
"""With another ``--keys``, the large databases shrink or grow in proportion."""
LARGE_ROW_BYTES = 1125
"""With its entries in the indexes."""
LARGE_WRITE_INTERVAL_SECONDS = 0.05
LARGE_PLAIN_SECONDS = 15
LARGE_LOAD_SECONDS = {200: 5 * INTERVAL_SECONDS, 2000: 8 * INTERVAL_SECONDS}
"""By the size in MB.  Two passes can fail before the backup uses its last resort."""


def create_database(path: Path, rows: int, journal_mode: str) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript(f"""
            PRAGMA synchronous = OFF;
            CREATE TABLE notes (text BLOB);
            WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers LIMIT {rows})
            INSERT INTO notes SELECT randomblob({ROW_BYTES}) FROM numbers;
            PRAGMA journal_mode = {journal_mode};
        """)


def _create_large_database(path: Path, rows: int) -> None:
    """The indexes grow with the table, so their pages are spread over the file, as in real use."""
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript(f"""
            PRAGMA synchronous = OFF;
            PRAGMA cache_size = -500000;
            CREATE TABLE notes (text BLOB, first TEXT, second TEXT);
            CREATE INDEX by_first ON notes (first) WHERE first IS NOT NULL;
            CREATE INDEX by_second ON notes (second) WHERE second IS NOT NULL;
            WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers LIMIT {rows})
            INSERT INTO notes SELECT {KEYED_ROW} FROM numbers;
            PRAGMA journal_mode = wal;
        """)


def poll(what: str, is_done: Callable[[], bool], interval: float) -> None:
    deadline = time.monotonic() + MOVE_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise ClusterFailed(f"{what} takes more than {MOVE_SECONDS_MAX:g} s")
        time.sleep(interval)


def send_write(server: Server, path: str) -> None:
    if server.header(path, "x-process") is None:
        raise ClusterFailed("a tenant's write has failed")


def _send_writes(server: Server, path: str, due: float, end: float, interval: float) -> list[float]:
    """Send requests at a fixed rate.  Each time counts from when the request was due."""
    latencies = []
    while due < end:
        time.sleep(max(0.0, due - time.monotonic()))
        send_write(server, path)
        latencies.append(time.monotonic() - due)
        due += interval
    return latencies


def find_children(worker: Server) -> Iterator[int]:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited meanwhile
            parent = int((process / "stat").read_text().rpartition(")")[2].split()[1])
            if parent == worker.pid and CHILD_PROGRAM in (process / "cmdline").read_bytes():
                yield int(process.name)


def find_child(worker: Server) -> int:
    for child in find_children(worker):
        return child
    raise ClusterFailed("the worker's backup has no child process")


def _idle_percent(seconds: float, *processes: int) -> float:
    before = sum(map(cpu_seconds_of, processes))
    time.sleep(seconds)
    return 100 * (sum(map(cpu_seconds_of, processes)) - before) / seconds


def _counters(process: int) -> Figures:
    return {
        "backup_cpu_seconds": exact_cpu_seconds_of(process),
        "backup_written_mb": written_bytes_of(process) / 10**6,
        "backup_wchar_mb": written_bytes_of(process, "wchar") / 10**6,
    }


@contextmanager
def steady_cost(process: int, figures: Figures) -> Iterator[None]:
    """Store a process's cost per minute.  The block is extended to ``STEADY_SECONDS``."""
    began = time.monotonic()
    before = _counters(process)
    yield
    time.sleep(max(0.0, began + STEADY_SECONDS - time.monotonic()))
    minutes = (time.monotonic() - began) / 60
    figures |= {name: (now - before[name]) / minutes for name, now in _counters(process).items()}


class Site(ExitStack):
    """A new ring, and the files of its only worker."""

    def __init__(
        self,
        library: Library,
        interval: float = WRITE_INTERVAL_SECONDS,
        reconnects: bool = False,
        size: int = VNODES,
    ) -> None:
        super().__init__()
        self._size = size
        self._interval = interval
        self._query = ""
        self._reconnects = reconnects
        self._cluster = library.cluster
        place = self.enter_context(tempfile.TemporaryDirectory(dir=self._cluster.directory))
        self.place = Path(place)
        self._folder = Path(place, "a")
        self._backup = Path(place, "backup")
        self._location = str(self._backup)
        self._client = self.enter_context(Client(*self._cluster.endpoints))
        self._ring = self._client.ring(Path(place).name)
        self._busy: list[tuple[str, str]] = []
        """The journal mode and the URL's path of each busy tenant."""

    @property
    def backup(self) -> Path:
        return self._backup

    def fill(self, quiet: int, busy: int, busy_rows: int = BUSY_ROWS) -> None:
        self._ring.create(self._size)
        self._backup.mkdir()
        for number in range(busy + quiet):
            is_busy = number < busy
            self._add_tenant(number, busy_rows if is_busy else QUIET_ROWS, is_busy)
        os.sync()

    def fill_large(self, megabytes: int, keys: int) -> Path:
        """Add one busy tenant with WAL.  Its database is created once for the whole run."""
        rows = megabytes * 10**6 // LARGE_ROW_BYTES * keys // DEFAULT_KEYS
        template = self._cluster.directory.with_name(f"{rows}-rows.sqlite3")
        if not template.exists():
            _create_large_database(template, rows)
        self.fill(quiet=0, busy=0)
        path = self._add_tenant(0, QUIET_ROWS, is_busy=True)
        shutil.copyfile(template, path)
        os.sync()
        return path

    def set_load(self, interval: float, write: str) -> None:
        self._interval = interval
        self._query = f"?{write}"

    def _add_tenant(self, number: int, rows: int, is_busy: bool) -> Path:
        vnode = self._ring.number(str(number))
        path = self._folder / f"vnodes/{vnode}/{number}.sqlite3"
        path.parent.mkdir(parents=True, exist_ok=True)
        mode = JOURNAL_MODES[number % len(JOURNAL_MODES)]
        create_database(path, rows, mode)
        if is_busy:
            self._busy.append((mode, f"/tenants/{number}/{vnode}"))
        return path

    @contextmanager
    def running(self, has_backup: bool) -> Iterator[Server]:
        with Servers(self._cluster) as servers:
            worker = servers.uvicorn(
                "--factory",
                "bench.ring.tenants:application",
                RING=self._ring.name,
                FOLDER=str(self._folder),
                BACKUP=self._location if has_backup else "",
                RECONNECTS="yes" if self._reconnects else "",
            )
            if not self._ring.wait(MOVE_SECONDS_MAX):
                raise ClusterFailed("the worker has not opened its vnodes")
            yield worker

    @contextmanager
    def writing(self, worker: Server, seconds: float, p99_ms: dict[str, float]) -> Iterator[None]:
        """Keep the busy tenants busy, and then store a figure for each journal mode.

        Each tenant has its own thread, so that a locked database delays only its own requests.
        """
        began = time.monotonic()
        end = began + seconds
        step = self._interval / len(self._busy)
        with ThreadPoolExecutor(len(self._busy)) as pool:
            send = partial(pool.submit, _send_writes, worker)
            sending = [
                (mode, send(path + self._query, began + n * step, end, self._interval))
                for n, (mode, path) in enumerate(self._busy)
            ]
            yield
        for mode in dict(self._busy):
            times = sorted(it for own, each in sending if own == mode for it in each.result())
            p99_ms[mode] = 1000 * times[len(times) * 99 // 100]

    def age(self) -> float | None:
        """Return the backup's age, as a node reports it."""
        (ring,) = (each for each in self._client.all_rings() if each["name"] == self._ring.name)
        return (ring["workers"][0]["backup"] or {}).get("age")

    def watch_age(self, seconds: float) -> tuple[float, int]:
        """Return the highest age, and how often it fell because of a pass that began meanwhile."""
        ages = {}
        began = time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            ages[elapsed] = self.age()
            time.sleep(POLL_SECONDS)
        if None in ages.values():
            raise ClusterFailed("the backup's age has become unknown")
        renewals = sum(ages[now] < min(ages[before], now) for before, now in pairwise(ages))
        return max(ages.values()), renewals

    def wait_for_first_backup(self) -> float:
        """Return its duration, from the files' times, because the worker's reports lag behind."""
        folders = [self._backup / str(vnode) for vnode in range(self._size)]

        def is_complete() -> bool:
            return self.age() is not None and all(any(each.glob("*.json")) for each in folders)

        poll("the first backup", is_complete, POLL_SECONDS)
        times = (min(it.stat().st_mtime for it in each.glob("*.json")) for each in folders)
        return max(times) - (self._backup / HEADER_NAME).stat().st_mtime


def _idle_cost(worker: Server, plain_percent: float) -> float:
    """Return the backup's percentage of a core, once a round has copied the last writes."""
    time.sleep(INTERVAL_SECONDS + 2)
    return _idle_percent(IDLE_SECONDS, worker.pid, find_child(worker)) - plain_percent


def peak_megabytes(worker: Server, child: int) -> float:
    if find_child(worker) != child:
        raise ClusterFailed("the backup's child process was replaced")
    return megabytes_of(child, "VmHWM")


def has_backups(library: Library) -> bool:
    return library.kind == "asyncio"


def back_up_reconnecting(library: Library, rows: int, *, megabytes: int) -> Figures:
    """One large database with WAL, which each request opens and closes."""
    if not has_backups(library):
        return {}
    seconds = LARGE_LOAD_SECONDS[megabytes]
    plain_ms: dict[str, float] = {}
    backup_ms: dict[str, float] = {}
    with Site(library, LARGE_WRITE_INTERVAL_SECONDS, reconnects=True) as site:
        site.fill_large(megabytes, rows)
        with (
            site.running(has_backup=False) as worker,
            site.writing(worker, LARGE_PLAIN_SECONDS, plain_ms),
        ):
            pass
        with site.running(has_backup=True) as worker:
            first_seconds = site.wait_for_first_backup()
            child = find_child(worker)
            with site.writing(worker, seconds, backup_ms):
                age, renewals = site.watch_age(seconds)
            child_mb = peak_megabytes(worker, child)
    return {
        "backup_age_seconds": age,
        "backup_renewals": renewals,
        "backup_child_mb": child_mb,
        "backup_first_seconds": first_seconds,
        "wal_plain_p99_ms": plain_ms["wal"],
        "wal_backup_p99_ms": backup_ms["wal"],
    }


def back_up_many(library: Library, rows: int) -> Figures:
    if not has_backups(library):
        return {}
    databases = rows // KEYS_PER_DATABASE
    busy = max(len(JOURNAL_MODES), databases // DATABASES_PER_BUSY)
    quiet = max(0, databases - busy)
    cost: Figures = {}
    plain_ms: dict[str, float] = {}
    backup_ms: dict[str, float] = {}
    with Site(library) as site:
        site.fill(quiet, busy)
        with site.running(has_backup=False) as worker:
            with site.writing(worker, PLAIN_LOAD_SECONDS, plain_ms):
                pass
            plain_percent = _idle_percent(PLAIN_IDLE_SECONDS, worker.pid)
        with site.running(has_backup=True) as worker:
            first_seconds = site.wait_for_first_backup()
            child = find_child(worker)
            with site.writing(worker, WARM_UP_SECONDS, {}):
                pass
            with steady_cost(child, cost), site.writing(worker, STEADY_SECONDS, backup_ms):
                age, _ = site.watch_age(STEADY_SECONDS)
            idle_percent = _idle_cost(worker, plain_percent)
            child_mb = peak_megabytes(worker, child)
    with Site(library) as site:
        site.fill(GROWTH * quiet, GROWTH * busy)
        with site.running(has_backup=True) as worker:
            large_seconds = site.wait_for_first_backup()
            large_percent = _idle_cost(worker, plain_percent)
    return {
        "backup_age_seconds": age,
        "backup_child_mb": child_mb,
        **cost,
        "backup_idle_percent": idle_percent,
        "backup_idle_growth": large_percent / idle_percent,
        "backup_first_seconds": first_seconds,
        "backup_first_growth": large_seconds / first_seconds,
        "wal_plain_p99_ms": plain_ms["wal"],
        "wal_backup_p99_ms": backup_ms["wal"],
        "journal_plain_p99_ms": plain_ms["delete"],
        "journal_backup_p99_ms": backup_ms["delete"],
    }
