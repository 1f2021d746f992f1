"""The faults that a statement can meet.

The database's proxy first records the statements of a scenario, such as one atomic job.  The
scenario then runs again for each statement, with a fault just before it.

Each fault is a context manager.  The statement waits in the proxy while the fault is entered, and
continues afterwards.  Leaving the block waits for the end of the fault.
"""

import time
from collections.abc import Callable
from concurrent.futures import wait
from contextlib import contextmanager
from typing import NamedTuple

from tests.contract.application.configuration import BEAT_TTL_SECONDS, POOL_SIZE
from tests.contract.processes import Process, do
from tests.contract.sites import Site
from tests.support.postgres_proxy import PostgresLink

DEADLINE_SECONDS = 45
"""How long a frozen statement of uring may wait.  The longest documented deadline is 20 s."""


class Target(NamedTuple):
    site: Site
    process: Process
    link: PostgresLink
    has_deadline: bool
    """False for the application's own statements, and for documented waits for a row."""


class Fault(NamedTuple):
    inject: Callable
    needs: frozenset


FAULTS = {}


def fault(*needs):
    def register(function):
        name = function.__name__.replace("_", "-")
        FAULTS[name] = Fault(contextmanager(function), frozenset({"postgres", *needs}))
        return function

    return register


@fault()
def killed(target):
    """Close the connection before the server receives the statement."""
    target.link.kill()
    yield


@fault()
def answer_lost(target):
    """Close the connection after the server has executed the statement."""
    target.link.loses_answer = True
    yield


@fault()
def frozen(target):
    """Leave the connection open but silent.  uring must abandon its own statements."""
    link = target.link
    link.freeze()
    yield
    seconds = DEADLINE_SECONDS if target.has_deadline else 0.5
    has_given_up = link.closed.wait(seconds)
    link.kill()  # as TCP keepalives would
    if target.has_deadline and not has_given_up:
        raise AssertionError(f"the statement still waits after {seconds} s")


@fault()
def read_only(target):
    with target.site.database.configured("default_transaction_read_only", "on"):
        yield
        time.sleep(0.5)


@fault("pool")
def exhausted_pool(target):
    site = target.site
    # These requests take every connection that is or becomes free, for longer than anyone waits.
    hold = (do.count("contract"), do.sleep(site.timeout + 0.5))
    requests = [site.threads.submit(target.process.commit, *hold) for _ in range(POOL_SIZE)]
    time.sleep(0.2)
    yield
    wait(requests)


@fault()
def promoted_standby(target):
    """Replace the primary with a standby that has all commits."""
    target.site.database.promote_standby()
    yield


@fault("celery")
def stalled_broker(target):
    seconds = 1.5 * BEAT_TTL_SECONDS
    target.site.stall_broker(seconds)
    yield
    time.sleep(seconds)
