"""A worker of staging is pointed at the site, under a name that the site has never used.

It has either staging's disk, which the table's cells bring only in the place of a worker's own, or
an empty disk and staging's backup.  All of the site's workers are healthy, so nothing may be
suspended, and no vnode may move to it.
"""

import json
import re
import shutil

from tests.long.operators import RING, alarms, routine
from tests.long.operators.machines import Worker
from tests.long.operators.operator import Fault
from tests.long.operators.ring_ways import STRANGER
from tests.long.operators.site import ONE
from tests.long.operators.stores import RING_BACKUP, ROOT, copy_tree
from tests.support.waiting import wait_until

NEWCOMER = "newcomer"
_REMOVAL = re.compile(rf"does not write to its backup.*run: (uring ring remove .*{NEWCOMER})")


def stranger(site, chance, operator):
    if site.shape == ONE:  # no other machine can reach its node
        routine.deployment(site, chance, operator)
        return
    staging = site.staging(workers=[STRANGER])
    worker = Worker(site, STRANGER)
    site.callback(worker.kill)
    for kind in worker.disks:
        copy_tree(staging / STRANGER / kind, worker.stores[kind].path)
    site.tell(f"the worker {worker} starts with another cluster's disk")
    for _ in range(chance.choice((1, 2))):  # its supervisor may try again
        worker.start()
        wait_until(lambda: not worker.is_running or _is_suspended(site), "the refusal")
        if _is_suspended(site):
            raise Fault("another cluster's disk has suspended the ring")
        if "comes from another cluster" not in worker.output:
            raise Fault(f"the worker has exited for another reason: {alarms.last_words(worker)}")
    worker.kill()
    reports = [it for it in alarms.ask_doctor(site) if f"--ring {RING} {STRANGER} " in it.text]
    if len(reports) != 1:
        raise Fault(f"the doctor has {len(reports)} reports of the refused worker")


def other_backup(site, chance, operator):
    if site.shape == ONE:
        routine.deployment(site, chance, operator)
        return
    worker = Worker(site, NEWCOMER)
    worker.stores[RING_BACKUP] = site.new_ring_backup()
    site.callback(worker.kill)
    site.tell(f"the worker {worker} starts with an empty disk and another backup")
    worker.start()

    def find_removal():
        if any(worker.stores[ROOT].path.glob("[0-9]*/*")):
            raise Fault("a worker with another backup has received tenants")
        return _REMOVAL.search("\n".join(each.text for each in alarms.ask_doctor(site)))

    command = wait_until(find_removal, "the doctor's report", interval=0.5)[1]
    if chance.random() < 0.5:
        site.tell(f"the machine {worker} is thrown away")
        worker.kill()
    if operator.run(command).code:
        raise Fault("the printed command does not remove the worker")
    site.has_moved_vnodes = True  # between the site's own workers
    worker.stop()
    shutil.rmtree(worker.folder)


def _is_suspended(site):
    done = site.run(f"uring --json ring show --ring {RING}")
    return not done.code and json.loads(done.stdout)["suspended"]


EVENTS = {"stranger": stranger, "other backup": other_backup}
