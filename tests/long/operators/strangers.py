"""A worker of staging is pointed at the site, under a name that the site has never used.

The table's cells bring such a disk only in the place of a worker's own.  Here, all of the site's
workers are healthy, so nothing may be suspended.
"""

import json

from tests.long.operators import RING, alarms, routine
from tests.long.operators.machines import Worker
from tests.long.operators.operator import Fault
from tests.long.operators.ring_ways import STRANGER
from tests.long.operators.site import ONE
from tests.long.operators.stores import copy_tree
from tests.support.waiting import wait_until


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


def _is_suspended(site):
    done = site.run(f"uring --json ring show --ring {RING}")
    return not done.code and json.loads(done.stdout)["suspended"]


EVENTS = {"stranger": stranger}
