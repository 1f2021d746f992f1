"""A subscriber that loses its connection again and again, while nodes are killed and keys change.

python -m tests.long.watching --changes 100000 --disconnects 100 --kills 10
"""

import random
import time
from typing import Any

from twisted.internet.task import react

from tests.long.runner import Parser, Report, none_of
from tests.support.disturbed_watch import Trial
from tests.support.nodes import FROM_REVISION_1, running_cluster


async def main(reactor: Any) -> None:
    parser = Parser(__doc__)
    parser.add_argument("--changes", type=int, default=100_000)
    parser.add_argument("--disconnects", type=int, default=100)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    asked = parser.parse_args()
    with Report() as report, report.scenario("watching") as directory:
        async with running_cluster(directory, 3, FROM_REVISION_1) as cluster:
            began, chance = time.monotonic(), random.Random(asked.seed)
            trial = Trial(cluster, reactor, asked.changes, asked.disconnects, asked.kills, chance)
            await trial.run()
        print(
            f"seed {asked.seed}: {len(trial.seen)} changes in {time.monotonic() - began:.0f} s, "
            f"{trial.dropped} connections dropped, {trial.killed} nodes killed"
        )
        report.check([none_of("mistakes", trial.mistakes())])


if __name__ == "__main__":
    react(main)
