"""Compares what an idle ring's backup costs with few and with many vnodes."""

import os
import time
from contextlib import ExitStack
from itertools import count

from bench.cluster import exact_cpu_seconds_of
from bench.ring.backups import (
    QUIET_ROWS,
    STEADY_SECONDS,
    VNODES,
    Site,
    find_children,
    has_backups,
    send_write,
)
from bench.ring.tenants import INTERVAL_SECONDS, ROW_BYTES
from bench.ring.workers import Library
from bench.routing.servers import Server
from bench.workloads import Figures

SIZES = (16, VNODES)
CASES = ("plain", "empty", "files", "databases", "busy")
"""Only "plain" has no backup.  "busy" is "databases" with writes to one of them."""
SETTLING_SECONDS = 3 * INTERVAL_SECONDS


class _IdleSite(Site):
    def fill_vnodes(self, case: str) -> None:
        """Give each vnode nothing, a file, or a database."""
        self.fill(quiet=0, busy=0)
        empty = set() if case in ("plain", "empty") else set(range(self._size))
        for number in count():
            if not empty:
                return
            if (vnode := self._ring.number(str(number))) in empty:
                empty.remove(vnode)
                path = self._add_tenant(number, QUIET_ROWS, is_busy=case != "files")
                if case == "files":
                    path.write_bytes(os.urandom(ROW_BYTES))

    def open_databases(self, worker: Server) -> None:
        """Leave a connection open to each database, and only the first one as a busy tenant's."""
        for _, path in self._busy:
            send_write(worker, path)
        del self._busy[1:]


def _cpu_seconds(worker: Server) -> float:
    return sum(map(exact_cpu_seconds_of, (worker.pid, *find_children(worker))))


def _cost_per_minute(library: Library, size: int) -> Figures:
    """The cases run at the same time, each with a ring and a worker of its own."""
    with ExitStack() as stack:
        sites = {case: stack.enter_context(_IdleSite(library, size=size)) for case in CASES}
        workers = {}
        for case, site in sites.items():
            site.fill_vnodes(case)
            workers[case] = stack.enter_context(site.running(has_backup=case != "plain"))
            site.open_databases(workers[case])
            if case != "plain":
                site.wait_for_first_backup()

        def read() -> Figures:
            used = {case: _cpu_seconds(worker) for case, worker in workers.items()}
            return used | {"nodes": library.cluster.cpu_seconds()}

        with sites["busy"].writing(workers["busy"], SETTLING_SECONDS + STEADY_SECONDS, {}):
            time.sleep(SETTLING_SECONDS)
            before = read()
            time.sleep(STEADY_SECONDS)
            return {
                name: (now - before[name]) * 60 / STEADY_SECONDS for name, now in read().items()
            }


def back_up_idle(library: Library, rows: int) -> Figures:
    if not has_backups(library):
        return {}
    return {
        f"idle_{name}_{size}_cpu": seconds
        for size in SIZES
        for name, seconds in _cost_per_minute(library, size).items()
    }
