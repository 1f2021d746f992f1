"""Exponential backoff."""

from twisted.trial.unittest import SynchronousTestCase

from uring.utils.backoff import backoff_delay


class BackoffTests(SynchronousTestCase):
    def test_delay_doubles_up_to_the_longest(self):
        self.assertEqual([backoff_delay(it, 0.5, 3) for it in range(5)], [0.5, 1, 2, 3, 3])

    def test_delay_grows_by_the_given_factor(self):
        self.assertEqual([backoff_delay(it, 5, 600, 5) for it in range(4)], [5, 25, 125, 600])

    def test_delay_stays_within_its_limits_for_any_number_of_retries(self):
        self.assertEqual([backoff_delay(it, 0.5, 3, 1.7) for it in (-1, 10**9)], [0.5, 3])
