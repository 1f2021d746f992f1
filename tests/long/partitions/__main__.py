"""Run it: ``python -m tests.long.partitions [SCENARIO...]``; ``--help`` lists the scenarios."""

import random

from tests.long.partitions import balance, crashes, faults, restarts, scale, takeover
from tests.long.partitions.scenarios import run_scenarios
from tests.long.partitions.worker import KINDS
from tests.long.runner import Parser

SCENARIOS = {
    "takeover": (takeover.options(has_witness=True), takeover.measure),
    "expiry": (takeover.options(has_witness=False), takeover.measure),
    "restart": (restarts.OPTIONS, restarts.restart),
    "join": (restarts.OPTIONS, restarts.join),
    "scale": (scale.OPTIONS, scale.measure),
    "balance": (balance.OPTIONS, balance.measure),
    "bad": (crashes.BAD_OPTIONS, crashes.bad_partition),
    "crashing": (crashes.OPTIONS, crashes.crashing_worker),
    "faults": (faults.OPTIONS, faults.run),
}

if __name__ == "__main__":
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument("--kills", type=int, default=200, help="in the scenario takeover")
    parser.add_argument("--joins", type=int, default=10, help="in expiry, join and scale")
    parser.add_argument(
        "--faults", type=int, default=2000, help="in the scenario faults; about 600 cover each case"
    )
    parser.add_argument("--rate", type=float, default=5.0, help="faults per second")
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    parser.add_argument("--client", choices=KINDS, default="", help="default: all three, mixed")
    run_scenarios(parser, SCENARIOS)
