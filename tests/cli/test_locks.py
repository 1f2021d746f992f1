"""uring locks and uring lease list, and what a refused lock says."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import LockLost, LockTimeout
from uring.client.sync import Client
from uring.testing.node import fresh_node


@slow
class LocksTests(SynchronousTestCase):
    def setUp(self):
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.node = self.stack.enter_context(fresh_node())
        self.threads = self.stack.enter_context(ThreadPoolExecutor())
        self.client = self.stack.enter_context(Client(self.node.endpoint))

    def uring(self, *arguments, code=0):
        command = [sys.executable, "-m", "uring", "-e", self.node.endpoint, *arguments]
        done = subprocess.run(command, capture_output=True, text=True)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def test_list_and_break(self):
        """The holder is named, and loses the lock to the waiter."""
        first, second = (self.client.lock("a/b", 600, value=who) for who in ("anna\n", "berta"))
        first.acquire()
        acquiring = self.threads.submit(second.acquire)
        wait_until(lambda: self.client.lock_queue("a/b")["waiters"], "a waiter")
        rows = [line.split()[:3] for line in self.uring("--text", "locks").splitlines()[1:]]
        self.assertEqual(rows, [["a/b", "holds", "anna\\n"], ["a/b", "waits", "berta"]])
        self.assertIn("held by 'anna\\n'", self.uring("lock", "--wait=0", "a/b", code=3))
        leases = self.uring("--text", "lease", "list")
        self.assertRegex(leases, rf"{first.lease} +600 .* lock +1 +a/b/")
        self.assertIn("anna\\n (token", self.uring("--text", "locks", "break", "a/b"))
        self.assertTrue(first.wait_lost(WAIT_SECONDS))
        self.assertRaises(LockLost, first.put, "k", "late")
        shown = json.loads(self.uring("--json", "locks", "show", "a/b"))
        self.assertEqual([it["token"] for it in shown["holders"]], [acquiring.result(WAIT_SECONDS)])
        self.uring("locks", "show", "free", code=1)

    def test_key_that_may_be_data(self):
        lease = self.stack.enter_context(self.client.lock("other")).lease
        self.client.put("orders/2026122600000017", "paid", lease=lease)
        shown = self.uring("--text", "locks", "show", "orders")
        self.assertIn("the key orders/2026122600000017", shown)

    def test_refused_semaphore(self):
        """All holders are named, without the mark of their limit."""
        for who in ("anna", b"\xff"):
            self.stack.enter_context(self.client.lock("pool", value=who, limit=2))
        for wait in (0, 0.05):
            refused = self.client.lock("pool", wait=wait, limit=2)
            error = self.assertRaises(LockTimeout, refused.acquire)
            self.assertEqual(error.holders, ("anna", b"\xff"))
        (lock,) = self.client.all_locks()
        self.assertEqual([it["limit"] for it in lock["holders"] + lock["waiters"]], [2, 2])
