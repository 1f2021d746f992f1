"""The judgement of the soak."""

from twisted.trial.unittest import SynchronousTestCase

from tests.long.soak.samples import FILES, GROWTH_MAX, MEMORY, Growth, growth

TURNS = 1000


def share(curve):
    return growth([(turns, curve(turns)) for turns in range(TURNS + 1)], TURNS).share


def teeth(turns):
    return turns % 70 / 2


class GrowthTests(SynchronousTestCase):
    def test_level_after_a_start(self):
        """Neither the start nor the teeth count, though the last sample is far above the middle."""
        self.assertLess(abs(share(lambda turns: min(100, turns) + teeth(turns + 45))), 0.02)

    def test_leak(self):
        """Growth by 6 % in the second half is found among teeth of 35 %."""
        self.assertGreater(share(lambda turns: 76 + turns * 0.012 + teeth(turns + 20)), GROWTH_MAX)

    def test_growth_of_less_than_one_file_is_tolerated(self):
        self.assertTrue(Growth(10, 10.9).is_tolerable(FILES))
        self.assertFalse(Growth(10, 11).is_tolerable(FILES))
        self.assertFalse(Growth(10, 10.9).is_tolerable(MEMORY))

    def test_leak_below_an_early_peak(self):
        self.assertGreater(share(lambda turns: 500 if turns < 50 else 100 + turns / 50), GROWTH_MAX)
