"""Seeds that must pass."""

from collections.abc import Iterable

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.__main__ import command
from tests.long.sim.runs import simulate
from tests.long.sim.scripts import SCRIPTS
from tests.long.sim.world import Options, Outcome, World
from tests.selection import slow


class FirstSeedTests(SynchronousTestCase):
    def test_first_seed_passes(self) -> None:
        options = Options(nodes=3, seconds=2.0)
        self.assertEqual(simulate(0, options).problem, "", command(0, options))


@slow
class SeedTests(SynchronousTestCase):
    """Nothing that must hold is broken by any of these seeds, and every one settles."""

    def simulate(self, seeds: Iterable[int]) -> list[Outcome]:
        outcomes = []
        for seed in seeds:
            outcomes.append(simulate(seed))
            self.assertEqual(outcomes[-1].problem, "", command(seed, Options()))
        return outcomes

    def test_clients_are_answered_under_faults_and_each_script_is_played(self) -> None:
        outcomes = self.simulate(range(15))
        for kind in ("partition", "crash at", "remove", "late copy", "migration: restore"):
            self.assertGreater(sum(each.faults[kind] for each in outcomes), 0, kind)
        for kind in ("get answered", "put answered"):
            counts = [outcome.operations[kind] for outcome in outcomes]
            self.assertGreater(min(counts), 5, kind)
            self.assertGreater(sum(counts), 20 * len(counts), kind)
        self.play_other_scripts({name for it in outcomes for name in SCRIPTS if it.faults[name]})

    def play_other_scripts(self, played: set[str]) -> None:
        """Every scenario is played in some seed: one that never begins tests nothing.

        Each seed plays only scenarios that no earlier seed has played.
        """
        for seed in range(15, 300):
            options = Options(nodes=5 - seed % 2 * 2, without=frozenset(played))
            if played != SCRIPTS.keys() and World(seed, options).scripts.is_open:
                outcome = simulate(seed, options)
                self.assertEqual(outcome.problem, "", command(seed, options))
                played |= {name for name in SCRIPTS if outcome.faults[name]}
        self.assertEqual(played, set(SCRIPTS))
