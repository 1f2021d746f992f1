"""The table's events.  Each leaves a :class:`Mishap`, which is all that the operator knows."""

import math
import os
import shutil
import time
from collections.abc import Callable

from attrs import define, evolve

from tests.long.operators.site import ONE
from tests.long.operators.stores import (
    DATA,
    DIRECTORY,
    NODE_BACKUP,
    RING_BACKUP,
    ROOT,
    Folder,
    copy_tree,
)

MISSING = "missing"
OLDER = "older"
CLONED = "cloned"
REPLACED = "replaced while open"
FOREIGN = "another cluster's"
UNWRITABLE = "unwritable"
DISPLACED = (MISSING, OLDER, REPLACED, FOREIGN)
"""The mishaps after which a place lacks its own, current content."""
BACKUPS = (NODE_BACKUP, RING_BACKUP)


@define(eq=False)
class Mishap:
    action: str
    stores: tuple[str, ...]
    machines: list
    since: float = math.inf
    """The stores may lack the writes from this time on."""
    undo: Callable | None = None
    """Puts the original back, grants access, or stops the clone.  None if the original is gone."""
    clone: object = None
    places: tuple = ()
    """The folders or prefixes.  A worker's settings can name another than the current backup."""
    predates_numbers: bool = False
    """Whether the stores are from before the worker had a sequence number for its backup."""

    @property
    def is_lasting(self):
        return self.action in (CLONED, UNWRITABLE)

    def after_undoing(self, earlier):
        """An original that returns also replaces whatever has happened to its substitute."""
        are_displaced = self.action in DISPLACED and earlier.action in DISPLACED
        if not (are_displaced and set(self.stores) <= set(earlier.stores)):
            return self
        return evolve(self, machines=[it for it in self.machines if it not in earlier.machines])

    def concerns(self, machine, *stores):
        is_mine = machine is None or machine in self.machines or machine is self.clone
        return is_mine and not (stores and set(stores).isdisjoint(self.stores))


def leave_no_node_data(site, mishaps):
    """Return whether these mishaps take both the data and the backups from all nodes."""
    missing = [each for each in mishaps if each.action == MISSING]
    places = ((node, store) for node in site.nodes for store in (DATA, NODE_BACKUP))
    return all(any(each.concerns(*place) for each in missing) for place in places)


class Strike:
    """Chooses the machines and the stores that one mishap affects."""

    def __init__(self, site, chance, store, is_plain=False):
        """:param is_plain: Whether to affect one store of one machine, as the table describes."""
        self.site = site
        self.chance = chance
        self.store = store
        self.is_plain = is_plain
        candidates = site.nodes if store in (DATA, NODE_BACKUP) else site.workers
        self.machine = chance.choice(candidates)
        self.machines = [self.machine]
        self.stores = (store,)
        if store == RING_BACKUP:
            self.machines = list(candidates)
        elif store not in BACKUPS and self.sometimes(0.5):
            self.stores = self.machine.disks
        if store != RING_BACKUP and self.sometimes(0.12):
            self.machines = list(candidates)

    def sometimes(self, share):
        return self.chance.random() < share and not self.is_plain

    def places(self):
        """Return each store with the name of one machine that uses it, and its kind."""
        pairs = ((it, kind) for it in self.machines for kind in self.stores)
        return {it.stores[kind]: (it.name, kind) for it, kind in pairs}

    def tell(self, text):
        names = ", ".join(map(str, self.machines))
        self.site.tell(f"the {' and the '.join(self.stores)} of {names}: {text}")

    def note(self, action, since=math.inf, undo=None, **details):
        self.site.has_swapped_backup |= self.store == RING_BACKUP and action != UNWRITABLE
        details["places"] = tuple(self.places())
        self.site.mishaps.append(Mishap(action, self.stores, self.machines, since, undo, **details))

    def exchange(self, source_of, is_running, keeps_original):
        """Put other content in each store's place.  Return a function that undoes it, or None."""
        site = self.site
        originals = {store: site.new_path("originals") for store in self.places()}
        staged = {store: site.new_path("staged") for store in originals}
        for store, place in self.places().items():
            if (source := source_of(place)) is not None and source.exists():
                copy_tree(source, staged[store])
        if not is_running:
            halt(self.machines, self.chance)
        for store, original in originals.items():
            store.move_to(original)
            store.move_from(staged[store])
            if not keeps_original:
                shutil.rmtree(original, ignore_errors=True)
        if not is_running:
            start(self.machines)

        def undo():
            needs_stop = self.store not in BACKUPS
            for machine in self.machines if needs_stop else ():
                machine.stop()
            for store, original in originals.items():
                store.move_to(site.new_path("attic"))
                store.move_from(original)
            start([each for each in self.machines if needs_stop or not each.is_running])

        return undo if keeps_original else None

    def needs_no_restart(self):
        return self.store in BACKUPS and self.chance.random() < 0.6


def halt(machines, chance):
    is_killed = chance.random() < 0.5
    for machine in machines:
        machine.site.killed |= {machine} if is_killed else set()
        machine.kill() if is_killed else machine.stop()


def start(machines):
    for machine in machines:
        machine.start()


def _fate(is_kept):
    return "the original still exists" if is_kept else "the original is gone"


def missing(strike):
    is_kept = strike.chance.random() < 0.5
    mount_point = None
    if strike.chance.random() < 0.5:
        (mount_point := strike.site.new_path("staged")).mkdir(0o700, parents=True)
    strike.tell(f"{'an empty mount point' if mount_point else 'missing'}; {_fate(is_kept)}")
    undo = strike.exchange(lambda place: mount_point, strike.needs_no_restart(), is_kept)
    strike.note(MISSING, -math.inf, undo)


def _choose_snapshot(strike):
    places = set(strike.places().values())
    snapshots = [each for each in strike.site.snapshots if places <= each.copies.keys()]
    if not snapshots:
        return None
    return snapshots[-1] if strike.chance.random() < 0.6 else strike.chance.choice(snapshots)


def older(strike):
    if (snapshot := _choose_snapshot(strike)) is None:
        return
    is_kept = strike.sometimes(0.3)
    strike.tell(f"as {time.time() - snapshot.time:.0f} s ago; {_fate(is_kept)}")
    undo = strike.exchange(snapshot.copies.get, strike.needs_no_restart(), is_kept)
    is_early = snapshot.backups_begun < strike.site.backups_begun
    strike.note(OLDER, snapshot.time, undo, predates_numbers=is_early)


def replaced_while_open(strike):
    """A deployment copies the folder, and swaps the copy in a moment later."""
    site = strike.site
    since = time.time()
    copies = {place: site.new_path("snapshots") for place in strike.places().values()}
    for store, place in strike.places().items():
        store.copy_to(copies[place])
    seconds = strike.chance.choice((0.2, 0.6, 2))
    time.sleep(seconds)
    is_kept = strike.chance.random() < 0.5
    strike.tell(f"replaced while open by a copy that is {seconds} s old; {_fate(is_kept)}")
    strike.note(REPLACED, since, strike.exchange(copies.get, True, is_kept))


def foreign(strike):
    """Staging has the same names as production, and its disk is attached by mistake."""
    copies = strike.site.staging()
    strike.tell("those of another cluster")

    def source_of(place):
        name, kind = place
        return copies / (name if (copies / name).exists() else "a") / kind

    strike.note(FOREIGN, -math.inf, strike.exchange(source_of, strike.needs_no_restart(), True))


def unwritable(strike):
    stores = [each for each in strike.places() if isinstance(each, Folder)]
    if not stores:  # the bucket's run has its own tests of a policy
        return
    changes_owner = strike.chance.random() < 0.5 and not os.geteuid()
    is_running = strike.sometimes(0.5)
    strike.tell(f"{'owned by another user' if changes_owner else 'read-only'}, from now on")
    if not is_running:
        halt(strike.machines, strike.chance)
    unlocks = [each.lock(changes_owner) for each in stores]
    if not is_running:
        strike.site.tell("they start again")
        start(strike.machines)

    def undo():
        for unlock in unlocks:
            unlock()
        start([each for each in strike.machines if not each.is_running])

    strike.note(UNWRITABLE, undo=undo)


def cloned(strike):
    strike.machines = [strike.machine]
    if strike.store in BACKUPS:
        _use_copy_of_backup(strike)
    else:
        _start_clone(strike)


def _use_copy_of_backup(strike):
    site, machine, kind = strike.site, strike.machine, strike.store
    original = machine.stores[kind]
    copy = site.new_node_backup() if kind == NODE_BACKUP else site.new_ring_backup()
    snapshot = _choose_snapshot(strike) if strike.sometimes(0.6) else None
    age = f" as of {time.time() - snapshot.time:.0f} s ago" if snapshot else ""
    strike.tell(f"copied to {copy}{age}, which only this machine uses")
    halt([machine], strike.chance)
    source = Folder(snapshot.copies[machine.name, kind]) if snapshot else original
    source.copy_to(staged := site.new_path("staged"))
    copy.move_to(site.new_path("attic"))
    copy.move_from(staged)
    machine.stores[kind] = copy
    machine.start()

    def undo():
        machine.stop()
        machine.stores[kind] = site.ring_backup if kind == RING_BACKUP else original
        machine.start()

    strike.note(CLONED, undo=undo)


def _start_clone(strike):
    site, machine = strike.site, strike.machine
    if site.shape == ONE:  # the parts of one machine cannot run without each other
        strike.stores = machine.disks
    if (snapshot := _choose_snapshot(strike)) is None:
        return
    clone = machine.twin(f"the clone of {machine}")
    site.clones.append(clone)
    for kind in strike.stores:
        copy_tree(snapshot.copies[machine.name, kind], clone.stores[kind].path)
    if site.shape == ONE:
        if strike.store != DATA:  # or the node's refusal would keep the worker from starting
            clone.stores[NODE_BACKUP] = site.new_node_backup()
        token = machine.stores[DATA].path.with_name("token")
        copy_tree(token, clone.stores[DATA].path.with_name("token"))
    is_first = strike.sometimes(0.4)
    order = "while the original is down" if is_first else "beside the original"
    strike.tell(f"cloned as of {time.time() - snapshot.time:.0f} s ago, and started {order}")
    if is_first:
        halt([machine], strike.chance)
    clone.start()
    time.sleep(4 if is_first or site.shape == ONE else 1.5)
    if is_first:
        machine.start()

    def undo():
        clone.kill()
        site.clones.remove(clone)
        start([] if machine.is_running else [machine])

    strike.note(CLONED, snapshot.time, undo, clone=clone)


ACTIONS = {
    MISSING: missing,
    OLDER: older,
    CLONED: cloned,
    REPLACED: replaced_while_open,
    FOREIGN: foreign,
    UNWRITABLE: unwritable,
}
WORKER_STORES = (ROOT, DIRECTORY)
