"""The events that the manual describes.  Apart from a recovery, none may cause an alarm."""

import math
import shutil
import time

from tests.long.operators import LATER_SECONDS, RING, TENANTS
from tests.long.operators.machines import Worker
from tests.long.operators.mishaps import CLONED, MISSING, Mishap, halt, start
from tests.long.operators.site import ONE, ROLLED_BACK
from tests.long.operators.stores import DATA, RING_BACKUP

JOIN_SECONDS = 4
"""Lets a new worker take part in the recovery."""
NAMES = "abcdefghijklmnopqrstuvwxyz"


def deployment(site, chance, operator):
    site.tell("a deployment restarts the workers in turn")
    for worker in site.workers:
        worker.stop()
        worker.start()


def kill(site, chance, operator):
    machines = chance.sample(site.machines, chance.choice((1, 1, len(site.machines))))
    site.tell(f"kill -9 of {', '.join(map(str, machines))}")
    for machine in machines:
        machine.kill()
    start(machines)


def upgrade(site, chance, operator, product):
    site.tell("an upgrade, one machine after the other")
    site.product = product
    machines = site.machines
    for machine in machines if chance.random() < 0.5 else reversed(machines):
        machine.stop()
        machine.product = product
        machine.start()
        time.sleep(0.5)


def _add_worker(site, image=None):
    name = next(it for it in NAMES if not list(site.directory.glob(f"machines/{it}.*")))
    worker = Worker(site, name)
    site.workers.append(worker)
    site.has_moved_vnodes = True
    _boot_from(site, worker, image)
    return worker


def _boot_from(site, worker, image):
    """An image has the settings of its time."""
    worker.stores[RING_BACKUP] = site.ring_backup if image is None else image.ring_backup
    if worker.stores[RING_BACKUP] != site.ring_backup:
        site.tell(f"the image of {worker} is from before the backup was moved")

        def undo():
            worker.stop()
            worker.stores[RING_BACKUP] = site.ring_backup
            worker.start()

        site.mishaps.append(Mishap(CLONED, (RING_BACKUP,), [worker], undo=undo))
    worker.start()


def join(site, chance, operator):
    """A worker joins, or one of four leaves."""
    if site.shape == ONE:
        deployment(site, chance, operator)
    elif len(site.workers) <= 3:
        site.tell(f"the worker {_add_worker(site)} joins")
    else:
        worker = chance.choice(site.workers)
        site.tell(f"the worker {worker} is removed")
        site.has_moved_vnodes = True
        operator.run(f"uring ring remove --ring {RING} {worker}")
        if not operator.run(f"uring ring wait --ring {RING} --timeout 15").code:
            worker.stop()
            site.workers.remove(worker)


def move_backup(site, chance, operator):
    previous = site.ring_backup
    site.ring_backup = site.new_ring_backup()
    is_copied = chance.random() < 0.75
    how = "is copied while the workers are stopped" if is_copied else "begins again"
    site.tell(f"the ring's backup moves to {site.ring_backup}, and {how}")
    site.backups_begun += not is_copied
    if is_copied:
        for worker in site.workers:
            worker.stop()
        previous.copy_to(staged := site.new_path("staged"))
        site.ring_backup.move_to(site.new_path("attic"))
        site.ring_backup.move_from(staged)
    for worker in site.workers:
        worker.stop()
        worker.stores[RING_BACKUP] = site.ring_backup
        worker.start()


def rollback(site, chance, operator):
    tenant = chance.choice(TENANTS)
    before = chance.choice(site.snapshots[-2:]).time + LATER_SECONDS + site.backup_interval
    site.tell(f"the tenant {tenant} is rolled back by {time.time() - before:.0f} s")
    state = f"--from {site.ring_backup} --before {before:.3f}"
    operator.run(
        f"uring ring rollback --ring {RING} {state} --key {tenant} --file {tenant}", tenant
    )
    site.mishaps.append(Mishap(ROLLED_BACK, (), list(site.workers)))


def lose_machine(site, chance, operator):
    """A successor with empty disks starts from an image, under the same name or another."""
    machine = chance.choice(site.workers)
    site.tell(f"the machine {machine} is lost")
    _lose(site, [machine], chance)


def lose_site(site, chance, operator):
    site.tell("all machines are lost, and only the backups remain")
    _lose(site, site.machines, chance)


def _lose(site, machines, chance):
    image = chance.choice([site.snapshots[0], chance.choice(site.snapshots)])
    halt(machines, chance)
    site.has_new_home = True
    for machine in machines:
        shutil.rmtree(machine.folder)
        machine.folder.mkdir()
        site.mishaps.append(Mishap(MISSING, machine.disks, [machine], -math.inf))
    for machine in machines:
        if DATA in machine.disks and RING_BACKUP not in machine.stores:
            machine.start()
        else:
            _boot_from(site, machine, image)
    if (
        site.shape != ONE
        and len(machines) == 1
        and len(site.workers) <= 3
        and chance.random() < 0.5
    ):
        site.tell(f"the worker {_add_worker(site, image)} joins")
        time.sleep(JOIN_SECONDS)


EVENTS = {
    each.__name__.replace("_", " "): each
    for each in (deployment, kill, join, move_backup, rollback, lose_machine, lose_site)
}
