"""Workers and nodes are killed and paused while vnodes move."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice

from tests.long.rings import TTL_SECONDS
from tests.support.programs import killed, paused
from tests.support.waiting import wait_until


def duration():
    """Return the length of a fault.  About half of them outlast a lease."""
    return random.uniform(0.2, 2 * TTL_SECONDS)


def kill_worker(site, worker):
    with killed(worker):
        time.sleep(duration())
    worker.wait_until_joined()


def pause_worker(site, worker):
    with paused(worker.pid):
        time.sleep(duration())


def kill_leader(site, worker):
    site.kill_leader(duration())


def pause_leader(site, worker):
    site.pause_leader(duration())


FAULTS = (kill_worker, pause_worker, kill_leader, kill_worker, pause_worker, pause_leader)


def run(site, faults):
    with ThreadPoolExecutor(1) as background:
        for fault in islice(cycle(FAULTS), faults):
            before = site.owners()
            if len(site.workers) > 3:
                leaving, *staying = site.workers
                victim = random.choice(staying)
                change = background.submit(site.remove_worker, leaving)
            else:
                victim = site.any_worker()
                change = background.submit(site.add_worker)
            # The first new owner shows that the other handoffs are under way.
            wait_until(lambda old=before: site.owners() != old, "a handoff", interval=0.005)
            print(fault.__name__, victim.name if "worker" in fault.__name__ else "", flush=True)
            fault(site, victim)
            change.result()
            site.wait_until_balanced()
            site.load.wait_for_writes(10)
    failures = len(site.load.failures)
    yield f"{faults} faults were noticeable: {failures} requests failed", failures > 0
