"""Measures balancing and containment on a Clock: ``python -m tests.long.partitions.simulated``."""

import sys
from collections import Counter
from itertools import product

from tests.core.partitions.experiments import Balancing, balance, contain, kill_at_random
from tests.long.runner import Parser

SIZES = ((128, 4), (128, 8), (128, 16), (128, 32), (256, 8), (256, 16), (1024, 32))
LARGE = (10_000, 200)
SKEWS = (0.5, 0.8, 1.1)
DELAYS = (0.0, 0.2, 1.0, 2.0, 3.0)
"""The seconds after which the work on the bad partition ends its process."""
KILLED = ((8, 3), (16, 2), (64, 3), (64, 8), (512, 4))
"""The numbers of partitions and of workers."""
KILL_SECONDS = ((2, 5), (3, 3))


def main():
    parser = Parser(__doc__, ("balance", "large", "bad", "kills"))
    parser.add_argument("--seeds", type=int, default=6)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    asked, failures = parser.parse_args(), 0
    parts = asked.scenarios
    seeds = range(asked.first, asked.first + asked.seeds)
    sizes = [*(SIZES if "balance" in parts else ()), *([LARGE] if "large" in parts else ())]
    for (partitions, workers), skew in product(sizes, SKEWS):
        found = [balance(partitions, workers, skew, seed) for seed in seeds]
        wrong = [seed for seed, it in zip(seeds, found, strict=True) if it.wrong(partitions)]
        failures += len(wrong)
        worst = Balancing(
            *(max(getattr(it, a.name) for it in found) for a in Balancing.__attrs_attrs__)
        )
        print(
            f"{partitions} partitions, {workers} workers, skew {skew}: imbalance {worst.before:.2f}"
            f" -> {worst.after:.2f}, after a shift {worst.after_shift:.2f}; largest round"
            f" {worst.largest_round}, {worst.later_moves} moves at rest, {worst.reports} reports/s;"
            f" wrong seeds: {wrong}",
            flush=True,
        )
    for delay in DELAYS if "bad" in parts else ():
        found = [contain(delay, seed) for seed in seeds]
        wrong = {seed: it for seed, it in zip(seeds, found, strict=True) if it.wrong()}
        failures += len(wrong)
        crashes = sorted(Counter(it.crashes for it in found).items())
        print(f"crash after {delay} s: (crashes, runs) {crashes}; wrong: {wrong}", flush=True)
    for (partitions, workers), between in product(KILLED, KILL_SECONDS) if "kills" in parts else ():
        found = [kill_at_random(partitions, workers, between, seed) for seed in seeds]
        wrong = [seed for seed, it in zip(seeds, found, strict=True) if it.is_aside]
        failures += len(wrong)
        later = [each for it in found for each in it.later]
        print(
            f"{partitions} partitions, {workers} workers, a kill every {between[0]} to {between[1]}"
            f" s: the longest take-over took {max(max(it.take_overs) for it in found):.1f} s;"
            f" {sum(each > 1 for each in later)} of the {len(later)} later ones took more than a"
            f" second; set aside with the seeds {wrong}",
            flush=True,
        )
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
