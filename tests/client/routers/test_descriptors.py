"""Counting the real process's file descriptors."""

import errno
import os
import resource
from types import SimpleNamespace
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.platforms.features import needs_procfs
from uring.client.routers import descriptors
from uring.client.routers.descriptors import PLENTY, DescriptorCounter
from uring.client.routers.options import check_key_options


class CounterTests(SynchronousTestCase):
    def test_a_router_counts_the_real_files_against_the_soft_limit(self):
        options = check_key_options(None, idle=1, timeout=1, shutdown_timeout=1, max_keys=1)
        for _ in range(50):
            self.addCleanup(os.close, os.open(os.devnull, os.O_RDONLY))
        usage = options.count_descriptors()
        self.assertGreater(usage.used, 50)
        self.assertEqual(usage.limit, min(resource.getrlimit(resource.RLIMIT_NOFILE)[0], 1 << 20))

    @needs_procfs
    def test_a_kernel_that_knows_the_number_spares_the_listing(self):
        with (
            patch("os.stat", return_value=SimpleNamespace(st_size=6000)),
            patch("os.listdir", side_effect=AssertionError),
        ):
            self.assertEqual(DescriptorCounter()().used, 6000)


class ListingTests(SynchronousTestCase):
    def setUp(self):
        self.patch(descriptors, "_ask_kernel", lambda: 0)

    def count_at(self, times, limit, used=1):
        """Return the counts in a process that has one more open file at each listing."""
        self.patch(descriptors, "time", SimpleNamespace(monotonic=iter(times).__next__))
        count = DescriptorCounter()
        with (
            patch("os.sysconf", return_value=limit),
            patch("os.listdir", side_effect=["0" * (used + more) for more in range(3)]),
        ):
            return [count().used for _ in times]

    def test_each_call_counts_under_a_low_limit(self):
        self.assertEqual(self.count_at([0, 0, 0], 1024), [1, 2, 3])

    def test_a_count_is_reused_while_plenty_are_free(self):
        self.assertEqual(self.count_at([0, 1, 3], 3 * PLENTY), [1, 1, 2])

    def test_a_long_listing_is_reused_a_few_times_within_a_second(self):
        self.assertEqual(self.count_at([0, 0, 0, 0, 1], 10_000, 200), [200, 200, 200, 201, 202])

    def test_each_call_counts_if_few_are_free(self):
        self.assertEqual(self.count_at([0, 0], 10_000, 9950), [9950, 9951])

    def test_a_process_without_a_limit_has_plenty(self):
        with patch("os.sysconf", return_value=-1):
            self.assertGreater(DescriptorCounter()().free, PLENTY)

    def test_none_is_free_if_the_listing_gets_no_descriptor(self):
        with patch("os.listdir", side_effect=OSError(errno.EMFILE, "Too many open files")):
            self.assertEqual(DescriptorCounter()().free, 0)

    def test_all_are_free_on_a_system_without_the_listing(self):
        with patch("os.listdir", side_effect=FileNotFoundError):
            self.assertEqual(DescriptorCounter()().used, 0)
