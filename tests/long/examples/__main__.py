"""Send requests to each example while the leader and other nodes are killed.

    tox -e long -- examples flask-gevent --requests 200

Every request must succeed, and no two may hold the same lock.
"""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial

from tests.long.deployment import run_deployed
from tests.long.examples.checks import problems_of_ledger
from tests.long.examples.programs import COMMANDS, running
from tests.long.runner import Parser, none_of
from tests.support.etcd import wait_until_healthy
from tests.support.nodes import leader_of

ACCOUNTS = 3
VICTIMS = ("leader", "follower", "leader", "follower", "leader")


def load(program, nodes, requests):
    """Return the confirmed deposits and the errors.

    The load has a part before the first kill, and one for each victim.  A part goes on with two
    nodes, and ends when the victim is back.
    """
    confirmed, errors = [], Counter()

    def deposit(number):
        account = f"account-{number % ACCOUNTS}"
        return account, program.deposit(account, 1)

    parts = 1 + len(VICTIMS)
    with ThreadPoolExecutor(program.callers) as callers:
        for part, victim in enumerate((None, *VICTIMS)):
            wait_until_healthy(nodes)
            leader = leader_of(nodes)
            node = leader if victim == "leader" else nodes[nodes.index(leader) - 1]
            calls = [callers.submit(deposit, number) for number in range(part, requests, parts)]
            for count, call in enumerate(as_completed(calls)):
                if victim and count == len(calls) // 4:
                    node.kill()
                if victim and count == len(calls) * 3 // 4:
                    node.start()
                if call.exception() is None:
                    confirmed.append(call.result())
                else:
                    errors[repr(call.exception())] += 1
    return confirmed, errors


def checks(name, site, requests):
    ledger, began = site.directory / "ledger.db", time.monotonic()
    with running(name, site, ledger) as program:
        confirmed, errors = load(program, site.nodes, requests)
    print(f"{len(confirmed)} of {requests} requests in {time.monotonic() - began:.0f} s")
    yield none_of("errors", [f"{count} times: {error}" for error, count in errors.items()])
    yield none_of("problems of the ledger", problems_of_ledger(ledger, confirmed))
    output = (site.directory / f"{name}.log").read_text(errors="replace")
    yield "the output has no traceback", "Traceback" not in output


if __name__ == "__main__":
    parser = Parser(__doc__, COMMANDS)
    parser.add_argument("--requests", type=int, default=1000, help="to each example [1000]")
    asked = parser.parse_args()
    run_deployed(asked.scenarios, partial(checks, requests=asked.requests))
