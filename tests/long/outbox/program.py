"""The processes of the run: ``python -m tests.long.outbox.program FRAMEWORK ROLE``.

Each change is noted in the table ``changes``, in its own transaction, and has a token as its data.
"""

import os
import random
import sys
import time
from contextlib import suppress
from functools import partial
from importlib import import_module

from tests.long.outbox import BACKLOG, NAMES, TIMERS

KINDS = {"cancel": 2, "distant": 3, "soon": 3, "left alone": 2}
"""With their weights.  The name of a timer that is left alone is not used until it has run."""


class RollBack(Exception):
    pass


def change(transaction, name):
    [kind], token = random.choices(list(KINDS), list(KINDS.values())), os.urandom(8).hex()
    if kind == "cancel":
        transaction.change(TIMERS, "cancel", name)
    else:
        after = 86400 if kind == "distant" else random.choice([0, 0.5, 2, 5])
        transaction.change(TIMERS, "set", name, after=after, data=token)
    if transaction.execute(
        f"SELECT 1 FROM changes WHERE name = '{name}' AND kind = 'left alone' "
        "AND NOT EXISTS (SELECT 1 FROM effects WHERE effects.token = changes.token)"
    ):
        raise RollBack
    transaction.execute(f"INSERT INTO changes VALUES ('{name}', '{kind}', '{token}')")


def web(framework):
    while True:
        is_committed = False
        with suppress(RollBack):
            with framework.begin() as transaction:
                # Half of the changes go to a few names, so that their relays overlap.
                names = random.sample(range(random.choice([10, NAMES])), random.choice([1, 1, 2]))
                for name in sorted(names):
                    with suppress(RollBack), transaction.savepoint():
                        change(transaction, f"name-{name}")
                        if random.random() < 0.1:
                            raise RollBack
                if random.random() < 0.15:
                    raise RollBack
            is_committed = True
        with framework.begin() as transaction:
            transaction.execute(f"INSERT INTO transactions VALUES ({is_committed})")


def worker(framework):
    def job(run, transaction):
        transaction.execute(
            f"INSERT INTO effects VALUES ('{run.data}', to_timestamp({run.due.timestamp()}))"
        )

    framework.work(job, retries=100, backoff=(0.1, 1), concurrency=4)


def outage(framework):
    """Print the delay of a request with five transactions, and then fill the outbox."""

    def request(is_setting):
        began = time.monotonic()
        for number in range(5):
            with framework.begin() as transaction:
                transaction.execute("SELECT 1")
                if is_setting:
                    transaction.change(BACKLOG, "set", f"0/{number}", after=86400)
        return time.monotonic() - began

    request(is_setting=False)
    print(request(is_setting=True) - request(is_setting=False))
    for batch in range(100):
        with framework.begin() as transaction:
            timers = {f"{batch}/{number}": {"after": 86400} for number in range(100)}
            transaction.change(BACKLOG, "set_many", timers)


def migrate(framework):
    framework.migrate()


if __name__ == "__main__":
    chosen = import_module(f"tests.long.outbox.with_{sys.argv[1]}")
    roles = {role.__name__: role for role in (web, worker, outage, migrate)}
    chosen.run(partial(roles[sys.argv[2]], chosen))
