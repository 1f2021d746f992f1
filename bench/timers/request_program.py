"""A program that sets timers one by one, as the requests of an application do.

    python -m bench.timers.request_program probe 127.0.0.1:8081 SET SECONDS
    python -m bench.timers.request_program outbox 127.0.0.1:8081 SET SECONDS DATABASE_URL

It prints its result as JSON.
"""

import json
import random
import statistics
import sys
import time

from uring.client.sync import Client

PAUSE_SECONDS = 0.02
"""The mean time between two probes."""
WARM_UP_ROUNDS = 5
DAY_SECONDS = 86_400


def probe(client: Client, name: str, seconds: float) -> int:
    """Set timers that are due immediately, with the time of the call as data.  Return how many."""
    timers = client.timers(name)
    timers.get("connect")
    end = time.monotonic() + seconds
    count = 0
    while not count or time.monotonic() < end:
        timers.set(f"probe/{count}", after=0, data=time.time())
        count += 1
        time.sleep(random.uniform(0, 2 * PAUSE_SECONDS))
    return count


def outbox(client: Client, name: str, seconds: float, url: str) -> list[float]:
    """Return the median seconds of a plain set, and those that a set adds to a transaction."""
    from sqlalchemy import Column, Integer, MetaData, Table, create_engine
    from sqlalchemy.orm import sessionmaker

    from uring.integrations.sqlalchemy import Database

    engine = create_engine(url)
    sessions = sessionmaker(engine)
    metadata = MetaData()
    orders = Table("orders", metadata, Column("number", Integer))
    through_outbox = Database(client, sessions, metadata).timers(name)
    plain = client.timers(name)
    metadata.create_all(engine)

    def set_plainly(number: int) -> None:
        plain.set(f"plain/{number}", after=DAY_SECONDS)

    def insert(number: int) -> None:
        with sessions.begin() as session:
            session.execute(orders.insert().values(number=number))

    def insert_and_set(number: int) -> None:
        with sessions.begin() as session:
            session.execute(orders.insert().values(number=number))
            through_outbox.set(session, f"order/{number}", after=DAY_SECONDS)

    times = {set_plainly: [], insert: [], insert_and_set: []}
    end = time.monotonic() + seconds
    number = 0
    while number <= WARM_UP_ROUNDS or time.monotonic() < end:
        # In random order, so that work left in the background does not always delay the same one.
        for request in random.sample(list(times), len(times)):
            began = time.perf_counter()
            request(number)
            times[request].append(time.perf_counter() - began)
        number += 1
    if plain.get(f"order/{number - 1}") is None:
        sys.exit("a committed timer is not set")
    medians = {request: statistics.median(it[WARM_UP_ROUNDS:]) for request, it in times.items()}
    return [medians[set_plainly], medians[insert_and_set] - medians[insert]]


def main(action: str, address: str, name: str, seconds: str, *arguments: str) -> None:
    measure = {"probe": probe, "outbox": outbox}[action]
    with Client(*address.split(","), timeout=60) as client:
        print(json.dumps(measure(client, name, float(seconds), *arguments)))


if __name__ == "__main__":
    main(*sys.argv[1:])
