"""The ring's backup, and the ``BackupSource`` of a worker.  A write's parity is its tenant."""

from collections import defaultdict
from contextlib import suppress

from attrs import define

from tests.long.sim.rings.files import Killed
from tests.long.sim.rings.process import Blocked
from uring.client.named_rings.errors import BackupError

ID = "backup"
TENANTS = ("even", "odd")
INTACT_FILES = TENANTS[:1]
ROUND_SECONDS = 0.8
HANG_SECONDS = 8.0


def select(writes, files):
    return tuple(each for each in writes if not files or TENANTS[each % 2] in files)


class Backup:
    def __init__(self, world):
        self.world = world
        self.random = world.random("backup")
        self.lineages = frozenset()
        self.manifests = [()]
        self.history = defaultdict(list)
        """The numbers of each vnode's manifests."""
        self.damaged = set()
        self.is_reachable = True

    def add(self, writes):
        self.manifests.append(writes)
        return len(self.manifests) - 1

    def state(self, vnode, order):
        writes = self.manifests[order.manifest or self.history[vnode][-1]]
        is_skipped = order.skips_damaged and vnode in self.damaged
        return select(writes, INTACT_FILES if is_skipped else order.files)

    def run_rounds(self):
        for machine in self.world.machines:
            if machine.has_session and machine.process.storage.source is not None:
                self._copy(machine)
        self.world.schedule(self.random.uniform(0.0, 2 * ROUND_SECONDS), "", self.run_rounds)

    def _copy(self, machine):
        lineages = machine.session.state.lineages
        self.lineages = self.lineages or lineages
        if self.lineages & lineages and machine.process.paused_until <= self.world.now:
            for vnode in sorted(machine.vnodes):
                self.history[vnode].append(self.add(machine.disk.data[vnode]))


@define
class Swap:
    incoming: tuple
    outgoing: tuple


class Source:
    def __init__(self, process):
        self.process = process
        self.world = process.world
        self.disk = process.disk
        self._backup = self.world.backup
        self._checks = self.world.guarantees
        self._strikes = self.world.worker_faults.strikes
        self._downloads = {}
        self._answers_at = None
        self._is_interrupted = False

    def is_of_earlier_ring(self, lineages):
        try:
            self._reach_backup()
        except BackupError:
            if not self._is_interrupted:
                self._checks.backup_is_hidden()
            raise
        return bool(self._backup.lineages) and not self._backup.lineages & lineages

    def download(self, load, upcoming, lineages):
        vnode, _, order = load
        self.discard_download(vnode)
        self._reach_backup()
        if not self._backup.lineages & lineages:
            raise BackupError("the backup still belongs to the earlier ring")
        if vnode in self._backup.damaged and not order.skips_damaged:
            raise BackupError("a chunk is damaged")
        self._step("download", vnode)
        self._downloads[vnode] = self._backup.state(vnode, order)

    def discard_download(self, vnode):
        self._downloads.pop(vnode, None)

    def begin_swap(self, vnode, order):
        self._step("begin swap", vnode)
        swap = Swap(self._downloads.pop(vnode), select(self.disk.data[vnode], order.files))
        self._checks.swap_begins(self.process, vnode, order, swap)
        self.disk.swaps[vnode] = swap
        self.disk.incomplete.add(vnode)

    def finish_swap(self, vnode):
        disk = self.disk
        self._step("set aside", vnode)
        if (swap := disk.swaps.get(vnode)) is None:
            return
        staying = tuple(each for each in disk.data[vnode] if each not in swap.outgoing)
        if staying != disk.data[vnode]:
            disk.replaced[self.process.random.randbytes(4).hex()] = vnode
            disk.data[vnode] = staying
            disk.sync(vnode)
        self._step("move in", vnode)
        disk.erase(vnode)
        disk.data[vnode] = staying + swap.incoming
        disk.sync(vnode)
        del disk.swaps[vnode]
        self._step("end swap", vnode)

    def finish_swaps(self):
        """Return the vnodes whose swap still fails."""
        for vnode in list(self.disk.swaps):
            with suppress(OSError):
                self.finish_swap(vnode)
        return list(self.disk.swaps)

    def has_files(self):
        return any(self.disk.data.values()) or bool(self.disk.leftovers)

    def list_replaced(self):
        return [(vnode, name) for name, vnode in self.disk.replaced.items()]

    def delete_replaced(self, name):
        self._checks.deleting_replaced(name)
        self.disk.replaced.pop(name, None)

    def interrupt(self):
        self._is_interrupted = True

    def close(self):
        assert self._answers_at is None, "the source is closed during a call"

    def _reach_backup(self):
        now = self.world.now
        if self._answers_at is None:
            self._is_interrupted = False
            delay = self.process.random.random() if self._strikes("slow backup") else 0.0
            self._answers_at = now + (HANG_SECONDS if self._strikes("hanging backup") else delay)
        if now < self._answers_at and not (self._is_interrupted or self.world.is_calm):
            raise Blocked
        self._answers_at = None
        if self._is_interrupted or not self._backup.is_reachable or self._strikes("failing backup"):
            raise BackupError("the backup does not respond")

    def _step(self, step, vnode):
        self.process.note(f"{step}({vnode})")
        self.process.reached("swap")
        if self._strikes("power cut in swap"):
            raise Killed
        if self._strikes("failing swap"):
            raise OSError("the disk is full")
