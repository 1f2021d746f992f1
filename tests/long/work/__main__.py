"""Runs workers of Work (examples/javascript) and "uring work" beside Python's.  Needs Node.js 26.

faults   all share partitions and changing items, and are killed, paused, drained and stopped
etcd     the same through processes with --engine, and the recipes' REST routes there; needs etcd
older    the same with two nodes of the latest release; needs git's history
moves    compares the time of graceful moves in JavaScript and Python
scale    one node serves 200 workers with 16,384 partitions
unread   a worker does not read while 50,000 items change
recipes  compares rate limits, timers and the speed of calls over REST and in Python
"""

import random

from tests.long.partitions.scenarios import run_scenarios
from tests.long.runner import Parser
from tests.long.work import faults, moves, recipes, scale

SCENARIOS = {
    "faults": (faults.OPTIONS, faults.on_nodes),
    "etcd": (faults.OPTIONS, faults.on_etcd),
    "older": (faults.OPTIONS, faults.beside_older_nodes),
    "moves": (moves.OPTIONS, moves.compare),
    "scale": (scale.OPTIONS, scale.many_workers),
    "unread": (scale.UNREAD_OPTIONS, scale.unread),
    "recipes": (faults.OPTIONS, recipes.compare),
}

if __name__ == "__main__":
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument("--faults", type=int, default=200, help="a tenth of it in etcd and older")
    parser.add_argument("--ttl", type=float, help="under faults and in scale; for a busy machine")
    parser.add_argument("--moves", type=int, default=5, help="of each kind, in the scenario moves")
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    run_scenarios(parser, SCENARIOS)
