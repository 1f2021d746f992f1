"""Send requests to each example while the leader and other nodes are killed.

    tox -e examples -- flask-gevent --requests 200

Every request must succeed, and no two may hold the same lock.
"""

import argparse
import signal
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from tests.long.examples.checks import problems_of_ledger
from tests.long.examples.programs import COMMANDS, running
from tests.support.etcd import wait_until_healthy
from tests.support.nodes import leader_of, running_nodes
from tests.support.waiting import wait_until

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


def check(name, nodes, requests, directory):
    """Run one example, print the result, and return whether it has passed."""
    ledger, log = directory / f"{name}.db", directory / f"{name}.log"
    endpoints = [node.address for node in nodes]
    began = time.monotonic()
    try:
        with running(name, endpoints, ledger, log) as program:
            wait_until(program.is_ready, f"the start of {name}", ignoring=OSError)
            confirmed, errors = load(program, nodes, requests)
        problems = [f"{count} times: {error}" for error, count in errors.items()]
        problems += problems_of_ledger(ledger, confirmed)
    except Exception as error:
        confirmed, problems = [], [repr(error)]
    output = log.read_text(errors="replace")
    if "Traceback" in output:
        problems.append("the output has a traceback")
    seconds = time.monotonic() - began
    print(f"{name}: {len(confirmed)} of {requests} requests in {seconds:.0f} s", flush=True)
    if problems:
        print(*problems[:20], output[-6000:], sep="\n", flush=True)
    return not problems


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # which stops the example
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("example", nargs="*", help=f"any of {', '.join(COMMANDS)} [all]")
    parser.add_argument("--requests", type=int, default=1000, help="to each example [1000]")
    options = parser.parse_args()
    if unknown := set(options.example) - COMMANDS.keys():
        parser.error(f"unknown: {', '.join(unknown)}. There are {', '.join(COMMANDS)}.")
    with (
        tempfile.TemporaryDirectory(prefix="uring-examples-") as place,
        running_nodes(Path(place), 3) as nodes,
    ):
        names = options.example or COMMANDS
        passed = [check(name, nodes, options.requests, Path(place)) for name in names]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
