"""Kills and pauses web processes, workers, the leader, and the whole cluster."""

import random
import time
from collections import Counter
from itertools import cycle

from tests.long.outbox import TTL_SECONDS
from tests.support.nodes import leader_of
from tests.support.programs import killed, paused
from tests.support.waiting import wait_until


def cause_faults(nodes, webs, workers, is_over):
    """Cause each fault at least once, and return how often each has happened."""
    faults = {
        "pause a web process": lambda: paused(random.choice(webs).pid),
        "kill a web process": lambda: killed(random.choice(webs)),
        "kill the leader": lambda: killed(leader_of(nodes)),
        "pause a worker": lambda: paused(random.choice(workers).pid),
        "kill a worker": lambda: killed(random.choice(workers)),
        "pause the leader": lambda: paused(leader_of(nodes).pid),
        "pause the cluster": lambda: paused(*(node.pid for node in nodes)),
        "kill the cluster": lambda: killed(*nodes),
    }
    counts = Counter()
    for name in cycle(faults):
        if len(counts) == len(faults) and is_over():
            break
        wait_until(lambda: all(node.is_healthy() for node in nodes), "the nodes", 600, interval=0.5)
        time.sleep(random.uniform(1, 3))
        with faults[name]():
            time.sleep(TTL_SECONDS * 1.5 if name.startswith("pause") else 0.5)
        counts[name] += 1
    return counts
