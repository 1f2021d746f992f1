"""Workers join and leave, and no request may fail."""

import time

from tests.long.runner import none_of, spread


def run(site, changes):
    seconds = []
    for number in range(changes):
        began = time.monotonic()
        if number % 2:
            site.remove_worker(site.workers[0])  # the oldest, so that each kind leaves in turn
        else:
            site.add_worker()
        site.wait_until_balanced()
        seconds.append(time.monotonic() - began)
        site.load.wait_for_writes()
    print(f"A change took {spread(seconds)}, including the process's start or exit")
    site.load.stop()
    yield none_of(f"failed requests during {changes} joins and departures", site.load.failures)
