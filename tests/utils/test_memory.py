"""The page cache's size, with the files that Linux has under each version of cgroups."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from uring.utils.system.memory import PageCache, page_cache

GIB = 2**30
UNLIMITED = "9223372036854771712\n"


class PageCacheTests(SynchronousTestCase):
    def setUp(self):
        self.root = Path(self.mktemp()).absolute()
        self.write("proc/meminfo", f"MemTotal:  99 kB\nMemAvailable:   {8 * 2**20} kB\n")

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def mount(self, groups, root, kind):
        self.write("proc/self/cgroup", groups)
        other = "22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw"
        self.write(
            "proc/self/mountinfo", f"{other}\n40 22 0:36 {root} {self.root}/cg rw - {kind}\n"
        )

    def found(self):
        return page_cache(self.root / "proc")

    def test_without_a_limit_it_is_the_machines_available_memory(self):
        self.mount("0::/a\n", "/", "cgroup2 cgroup2 rw")
        self.write("cg/a/memory.max", "max\n")
        self.assertEqual(self.found(), PageCache(8 * GIB, 0))

    def test_under_version_2_the_tightest_ancestor_counts_without_what_is_allocated(self):
        self.mount("0::/a/b\n", "/", "cgroup2 cgroup2 rw,nsdelegate")
        self.write("cg/a/b/memory.max", f"{4 * GIB}\n")
        self.write("cg/a/memory.high", f"{3 * GIB}\n")
        for group in "a", "a/b":
            self.write(f"cg/{group}/memory.stat", f"active_anon 5\nanon_thp 7\nanon {GIB}\n")
        self.assertEqual(self.found(), PageCache(2 * GIB, 3 * GIB))

    def test_under_version_1_a_container_sees_its_group_at_the_mount_point(self):
        self.mount("5:cpu:/\n4:memory:/docker/1\n0::/\n", "/docker/1", "cgroup cgroup rw,memory")
        self.write("cg/memory.stat", f"rss 1\ntotal_rss {GIB}\ntotal_rss_huge 0\n")
        self.write("cg/memory.limit_in_bytes", UNLIMITED)
        self.assertEqual(self.found(), PageCache(8 * GIB, 0))
        self.write("cg/memory.limit_in_bytes", f"{4 * GIB}\n")
        self.assertEqual(self.found(), PageCache(3 * GIB, 4 * GIB))

    def test_without_procfs_it_is_unknown(self):
        self.assertEqual(page_cache(self.root / "missing"), PageCache(-1))
