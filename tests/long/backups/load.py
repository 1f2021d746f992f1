"""The clients, and other work that goes on in the background."""

import json
import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import cycle, groupby
from operator import attrgetter

from tests.long.backups.tenants import TENANTS
from tests.long.rings.load import NO_ANSWER, request
from tests.support.waiting import WAIT_SECONDS, wait_until


def send(site, action, tenant, **options):
    """Send one request to the tenant's owner, and return the status."""
    owner = site.ring.owner(vnode=tenant.vnode)
    # The client's view can still name a machine that was given up.
    if owner is None or (worker := site.workers.get(owner.name)) is None:
        return NO_ANSWER
    url = f"{owner.value or worker.url}/{action}/{tenant}"  # routers have none
    return request("POST", url, json.dumps(options).encode(), WAIT_SECONDS).status


def send_all(site, action, tenants=TENANTS, **options):
    """Send a request for each tenant at the same time, and retry it until it succeeds."""

    def insist(tenant):
        wait_until(lambda: send(site, action, tenant, **options) == 200, f"{action} {tenant}")

    with ThreadPoolExecutor(len(tenants)) as pool:
        list(pool.map(insist, tenants))


@contextmanager
def repeating(*steps):
    """Call each step again and again in its own thread.  It returns the length of its pause."""
    stopped = threading.Event()

    def repeat(step):
        while not stopped.wait(step()):
            pass

    with ThreadPoolExecutor(len(steps)) as pool:
        futures = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            stopped.set()
    for each in futures:
        each.result()


@contextmanager
def busy_tenants(site, seed=0):
    """Keep writing to all tenants, and deleting some.  Yield the count of each action's status."""
    outcomes = Counter()
    lock = threading.Lock()

    def step(tenant, chance):
        action, options = _choose_request(tenant, chance)
        status = send(site, action, tenant, **options)
        with lock:
            outcomes[action, status] += 1
        # The long pauses let timestamps settle, after which a pass may skip the file.
        return chance.uniform(1.2, 3) if chance.random() < 0.1 else chance.uniform(0, 0.5)

    with repeating(*(partial(step, it, random.Random(f"{seed} {it}")) for it in TENANTS)):
        yield outcomes


@contextmanager
def steady_writes(site, tenants=TENANTS):
    """Keep writing to each vnode's tenants in turn.  Yield the tenant of each failed request."""
    failures = []

    def step(turns):
        tenant = next(turns)
        if send(site, "write", tenant) != 200:
            failures.append(tenant)
        return 0.2

    vnodes = groupby(sorted(tenants), attrgetter("vnode"))
    with repeating(*(partial(step, cycle(list(group))) for _, group in vnodes)):
        yield failures


def _choose_request(tenant, chance):
    if chance.random() < 0.04:
        return "delete", {}
    if tenant.kind == "wal-open":
        commits, pause = chance.choice([(20, 0.02), (5, 0.2), (2, 0.9)])
        return "write", {"commits": commits, "pause": pause}
    return "write", {"seconds": 0.2 if chance.random() < 0.1 else 0}
