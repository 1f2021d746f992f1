"""Memory given back after a load."""

import gc
import subprocess
import sys
from pathlib import Path
from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.platforms.features import needs_procfs
from tests.selection import slow
from uring.server.memory_release import (
    CACHE_SECONDS,
    CHECK_SECONDS,
    RELEASES,
    MemoryReleaser,
    release,
)


class MemoryReleaserTests(SynchronousTestCase):
    """When it releases."""

    def setUp(self) -> None:
        self.clock, self.used, self.costs, self.released = Clock(), 0.0, 0.0, 0
        self.cost, self.live, self.garbage = 0.0, 1000, 0
        self.dropped: list[float] = []
        self.releaser = MemoryReleaser(
            self.clock,
            self.release,
            lambda: self.used,
            lambda: self.costs,
            drop_caches=lambda: self.dropped.append(self.clock.seconds()),
            allocated=lambda: self.live + self.garbage,
        )

    def release(self) -> None:
        self.released, self.garbage = self.released + 1, 0
        self.costs += self.cost

    def spend(self, share: float, looks: int = 1) -> int:
        """Use that share of a processor; return how often memory was released meanwhile."""
        before = self.released
        for _ in range(looks):
            self.used += share * CHECK_SECONDS
            self.clock.advance(CHECK_SECONDS)
            self.releaser.check()
        return self.released - before

    def test_idle(self) -> None:
        """Without a load nothing is released."""
        self.assertEqual(self.spend(0.2, 100), 0)

    def test_after_a_load(self) -> None:
        """After a load it is released for two minutes, and then no more."""
        self.assertEqual(self.spend(0.9, 10), 0)
        self.assertEqual(self.spend(0.1, 100), RELEASES)
        self.assertEqual(self.spend(0.1, 100), 0)

    def test_falling_to_a_smaller_load(self) -> None:
        """Where a flood ends over a load that goes on, memory is released, too."""
        self.spend(0.9, 10)
        self.assertEqual(self.spend(0.4, 100), RELEASES)

    def test_load_that_goes_on(self) -> None:
        """While the load goes up and down, nothing is released."""
        self.assertEqual(sum(self.spend(share) for share in (0.9, 0.6, 0.8, 0.5) * 20), 0)

    def test_garbage_under_a_steady_load(self):
        """Closed connections are collected, however light or heavy the load is; caches stay."""
        self.spend(0.1)
        for share in (0.1, 0.9):
            for _ in range(100):
                self.garbage += 10
                self.spend(share)
                self.assertLessEqual(self.garbage, 30)
        self.assertLess(self.released, 55)
        self.assertEqual(self.dropped, [])

    def test_growth_without_garbage(self):
        """Objects in use cause one release.  After their end, the lower number counts."""
        self.spend(0.1)
        self.live = 5000
        self.assertEqual(self.spend(0.1, 10), 1)
        self.live = 1000
        self.spend(0.1)
        self.garbage = 100
        self.assertEqual(self.spend(0.1, 10), 1)

    def test_expensive_releases_stay_rare_while_memory_grows(self):
        self.cost = 0.1
        self.spend(0.1)
        for _ in range(int(200 / CHECK_SECONDS)):
            self.garbage += 100
            self.spend(0.1)
        self.assertEqual(self.released, 2)

    def test_caches(self) -> None:
        """Caches are kept during short pauses, and dropped on time even if releases are rare."""
        self.cost = 1.0
        for _ in range(5):
            self.spend(0.9)
            self.spend(0.0, 6)
        self.spend(0.9)
        end = self.clock.seconds()
        self.spend(0.0, RELEASES)
        self.assertEqual(self.dropped, [end + CACHE_SECONDS, end + CACHE_SECONDS + CHECK_SECONDS])

    def test_dear(self) -> None:
        """Releasing takes at most a thousandth of the time, once the caches are dropped."""
        self.cost = 0.1
        self.spend(0.9)
        self.spend(0.1, int(CACHE_SECONDS / CHECK_SECONDS))
        self.assertEqual(self.spend(0.1, int(200 / CHECK_SECONDS)), 2)


IN_A_THREAD = """
import ctypes, threading
from uring.server.memory_release import configure_malloc
configure_malloc()
libc = ctypes.CDLL(None)
libc.fdopen.restype = ctypes.c_void_p
thread = threading.Thread(target=lambda: [bytearray(2000) for _ in range(100)])
thread.start()
thread.join()
out = ctypes.c_void_p(libc.fdopen(1, b"w"))
libc.malloc_info(0, out)
libc.fflush(out)
"""
"""Prints malloc's regions as XML."""


class ReleaseTests(SynchronousTestCase):
    """The memory that is returned to the system."""

    @needs_procfs
    def test_memory_between_what_is_used(self) -> None:
        """Freed memory with some in use above it goes back to the system."""
        if "glibc" not in _libc():
            self.skipTest("another C library")
        before = _resident()
        pieces: list[Any] = [bytes(50_000) for _ in range(1000)]
        pieces[:-1] = []
        release()
        self.assertLess(_resident() - before, 20 << 20)

    @slow
    def test_one_region(self) -> None:
        """Memory that threads have allocated is in the same region, and is returned, too."""
        if "glibc" not in _libc():
            self.skipTest("another C library")
        done = subprocess.run(
            [sys.executable, "-c", IN_A_THREAD], capture_output=True, text=True, check=True
        )
        self.assertNotIn('<heap nr="1">', done.stdout)
        self.assertIn('<heap nr="0">', done.stdout)

    @slow
    def test_cycles(self) -> None:
        """Reference cycles are collected."""
        gc.disable()
        self.addCleanup(gc.enable)
        cycle: list[Any] = []
        cycle.append(cycle)
        count = len(gc.get_objects())
        del cycle
        release()
        self.assertLess(len(gc.get_objects()), count)


def _libc() -> str:
    import platform

    return platform.libc_ver()[0]


def _resident() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096
