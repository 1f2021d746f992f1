"""The running cost of backing up a large database with an open connection, beside Litestream.

A system makes its first copy once, and then goes through all selected loads of that size.
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from bench.cluster import forget_peak_of
from bench.ring import litestream
from bench.ring.backups import (
    LARGE_PLAIN_SECONDS,
    LARGE_WRITE_INTERVAL_SECONDS,
    STEADY_SECONDS,
    WARM_UP_SECONDS,
    Site,
    find_child,
    has_backups,
    peak_megabytes,
    steady_cost,
)
from bench.ring.workers import Library
from bench.routing.servers import Server
from bench.workloads import Figures


@dataclass(frozen=True)
class Case:
    megabytes: int
    interval: float
    """The seconds between two writes."""
    write: str
    """One of the tenant's ``WRITES``."""


# The light loads come first, so that they do not pay for compacting the heavy ones.
STEADY_CASES = {
    f"ring-backup-{size}{kind}{pace}": Case(megabytes, interval, write)
    for size, megabytes in (("200mb", 200), ("2gb", 2000))
    for pace, interval in (("-slow", 1.0), ("", LARGE_WRITE_INTERVAL_SECONDS))
    for kind, write in (("-append", "append"), ("", ""), ("-indexed", "indexed"))
}
Measure = Callable[[Case], Figures]
LISTING_SECONDS = 5
"""Neither system deletes a file within this time."""


@contextmanager
def _counting_stored(folder: Path, figures: Figures) -> Iterator[None]:
    """Add up the new files in a backup, including those that are deleted again."""
    sizes: dict[str, int] = {}
    is_over = threading.Event()

    def total() -> int:
        for parent, _, names in os.walk(folder):
            for path in (f"{parent}/{name}" for name in names if not name.endswith(".tmp")):
                with suppress(FileNotFoundError):
                    sizes[path] = sizes.get(path) or os.path.getsize(path)
        return sum(sizes.values())

    def watch() -> None:
        while not is_over.wait(LISTING_SECONDS):
            total()

    before = total()
    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield
        finally:
            is_over.set()
        watching.result()
    figures["backup_stored_mb"] = (total() - before) / 10**6 * 60 / STEADY_SECONDS


@contextmanager
def _under_load(
    site: Site, worker: Server, case: Case, pid: int, backup: Path
) -> Iterator[Figures]:
    """Run the block during the measurement.  The figures are complete after it."""
    figures: Figures = {}
    p99_ms: dict[str, float] = {}
    site.set_load(case.interval, case.write)
    with site.writing(worker, WARM_UP_SECONDS, {}):
        pass
    forget_peak_of(pid)
    with (
        _counting_stored(backup, figures),
        steady_cost(pid, figures),
        site.writing(worker, STEADY_SECONDS, p99_ms),
    ):
        yield figures
    figures["wal_backup_p99_ms"] = p99_ms["wal"]


@contextmanager
def _running_backup(library: Library, megabytes: int, rows: int) -> Iterator[Measure]:
    with Site(library, LARGE_WRITE_INTERVAL_SECONDS) as site:
        site.fill_large(megabytes, rows)
        plain_ms: dict[str, float] = {}
        if library.cluster.name == "uring":  # without a backup, all systems are the same
            with (
                site.running(has_backup=False) as worker,
                site.writing(worker, LARGE_PLAIN_SECONDS, plain_ms),
            ):
                pass
        with site.running(has_backup=True) as worker:
            first = {"backup_first_seconds": site.wait_for_first_backup()}
            child = find_child(worker)

            def measure(case: Case) -> Figures:
                with _under_load(site, worker, case, child, site.backup) as figures:
                    age, renewals = site.watch_age(STEADY_SECONDS)
                if plain_ms and case == Case(megabytes, LARGE_WRITE_INTERVAL_SECONDS, ""):
                    figures["wal_plain_p99_ms"] = plain_ms["wal"]
                return {
                    **first,
                    **figures,
                    "backup_age_seconds": age,
                    "backup_renewals": renewals,
                    "backup_child_mb": peak_megabytes(worker, child),
                }

            yield measure


@contextmanager
def _running_litestream(library: Library, megabytes: int, rows: int) -> Iterator[Measure]:
    with Site(library) as site:
        database = site.fill_large(megabytes, rows)
        with (
            site.running(has_backup=False) as worker,
            litestream.Litestream(database, site.place) as peer,
        ):
            peer.start()

            def measure(case: Case) -> Figures:
                with _under_load(site, worker, case, peer.pid, peer.replica) as figures:
                    before = peer.full_copies()
                return figures | {"litestream_copies": len(peer.full_copies() - before)}

            yield measure
            peer.stop_and_verify()


@dataclass(frozen=True)
class Subject:
    name: str
    library: Library
    cases: Sequence[str]


def measure_steady(
    subjects: Sequence[Subject], rows: int
) -> Iterator[tuple[Subject, str, Figures]]:
    """Yield the figures of each case, for which all subjects run at the same time."""
    subjects = [each for each in subjects if has_backups(each.library)]
    names = [name for name in STEADY_CASES if any(name in each.cases for each in subjects)]
    for megabytes in sorted({STEADY_CASES[name].megabytes for name in names}):
        with ExitStack() as stack, ThreadPoolExecutor(len(subjects)) as pool:
            measures = []
            for subject in subjects:
                run = _running_litestream if subject.name == litestream.NAME else _running_backup
                measures.append(stack.enter_context(run(subject.library, megabytes, rows)))
            os.sync()  # or the first copies would delay the application's writes
            for name in names:
                if (case := STEADY_CASES[name]).megabytes == megabytes:
                    running = [pool.submit(each, case) for each in measures]
                    for subject, future in zip(subjects, running, strict=True):
                        yield subject, name, future.result()
