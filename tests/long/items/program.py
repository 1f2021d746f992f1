"""The processes of the run: ``python -m tests.long.items.program FRAMEWORK ROLE``.

Each row of the table ``accounts`` has an item, and each owner notes its work in ``served``.
"""

import os
import random
import sys
import time
from contextlib import suppress
from functools import partial
from importlib import import_module

from tests.long.outbox.program import RollBack, migrate

NAMES = 40
POLL_SECONDS = 2


def change(transaction, name):
    # The item comes first, because deleting a missing row would lock nothing.
    if random.random() < 0.4:
        transaction.change_item("remove", name)
        transaction.execute(f"DELETE FROM accounts WHERE name = '{name}'")
        return
    data = random.choice(["same", os.urandom(8).hex()])
    transaction.change_item("add", name, data=data)
    transaction.execute(
        f"INSERT INTO accounts VALUES ('{name}', '{data}') "
        "ON CONFLICT (name) DO UPDATE SET data = excluded.data"
    )


def web(framework):
    while True:
        is_committed = False
        with suppress(RollBack):
            with framework.begin() as transaction:
                # Half of the changes go to a few names, so that their relays overlap.
                names = random.sample(range(random.choice([4, NAMES])), random.choice([1, 1, 2]))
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
        time.sleep(random.uniform(0, 0.1))


def worker(framework):
    def poll(item, transaction):
        transaction.execute(
            f"INSERT INTO served VALUES ('{item.name}', '{item.data}', {item.token}, {os.getpid()})"
        )

    framework.serve(poll, POLL_SECONDS)


if __name__ == "__main__":
    chosen = import_module(f"tests.long.outbox.with_{sys.argv[1]}")
    roles = {role.__name__: role for role in (web, worker, migrate)}
    chosen.run(partial(roles[sys.argv[2]], chosen))
