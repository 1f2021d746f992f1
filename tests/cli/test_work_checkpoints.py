"""The checkpoints of ``uring work``."""

import os
from pathlib import Path
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.work_support import SLEEP, WorkTestCase
from tests.selection import slow
from tests.support.programs import paused
from uring.cli.checkpoint_file import CheckpointFile
from uring.core.recipes.checkpoints import BYTES_MAX, partition_keys
from uring.errors import DiskFull, OutcomeUnknown

KEY = "checkpoints/items/feeds/a"


class KeyTests(SynchronousTestCase):
    def test_ancestors_are_listed_from_the_largest_count(self):
        keys = partition_keys("s", 12, 11)
        ends = [each.removeprefix("checkpoints/partitions/s/") for each in keys]
        self.assertEqual(ends, ["12/11", "6/5", "4/3", "3/2", "2/1", "1/0"])


@slow
class CheckpointTests(WorkTestCase):
    def setUp(self):
        super().setUp()
        self.items.add("a")

    def test_checkpoint_is_stored_while_the_command_runs(self):
        self.work("items", f'seq 20000 >> "$URING_CHECKPOINT_FILE"; {SLEEP}')
        self.wait_until(lambda: self.client.get(KEY) == "20000")

    def test_carriage_return_and_blank_lines_are_ignored(self):
        self.work("items", rf"""printf '5\r\n\r\n\n' > "$URING_CHECKPOINT_FILE"; {SLEEP}""")
        self.assertEqual(self.wait_until(lambda: self.client.get(KEY, detail=True)).value, "5")

    def test_missing_line_break_is_reported_while_the_command_runs(self):
        worker = self.work("items", 'while sleep 0.2; do printf 5 > "$URING_CHECKPOINT_FILE"; done')
        self.wait_until(lambda: "does not end in a line break" in worker.output)

    def test_next_owner_begins_with_the_last_checkpoint(self):
        last = "sleep 0.3; save first; save last; exit"
        script = f"trap '{last}' TERM; note from $URING_CHECKPOINT; {SLEEP} & wait"
        first = self.work("items", script)
        self.wait_for("from")
        self.work("items", script, "--worker=second")
        self.assertEqual(first.stop(), 0)
        self.wait_until(lambda: len(self.notes()) > 1)
        self.assertEqual(self.notes()[:2], ["from", "from last"])

    def test_worker_that_was_paused_beyond_its_lease_stores_nothing(self):
        old = self.work("items", f"note start $URING_CHECKPOINT_FILE; {SLEEP}", "--ttl=4")
        path = self.wait_until(self.notes)[0].split()[1]
        with paused(old.pid):
            self.wait_until(lambda: self.items.owner("a") is None)
            self.client.put(KEY, "new")
            Path(path).write_text("old\n")
        self.wait_until(lambda: len(self.notes()) > 1)
        self.assertEqual(self.client.get(KEY), "new")

    def test_bad_line_is_reported_and_the_item_is_still_released(self):
        long = f"head -c {BYTES_MAX + 1} /dev/zero | tr '\\0' x; echo"
        for script, reason in (
            (f'({long}) > "$URING_CHECKPOINT_FILE"', f"more than {BYTES_MAX} bytes"),
            (r'printf "a\0b\n" > "$URING_CHECKPOINT_FILE"', "contains NUL"),
            ('printf half > "$URING_CHECKPOINT_FILE"', "does not end in a line break"),
            ('rm "$URING_CHECKPOINT_FILE"; save lost', "removed or replaced"),
        ):
            self.log.write_text("")
            self.client.delete(KEY)
            worker = self.work("items", f"save good; {script}; note start; {SLEEP}")
            self.wait_for("start")
            self.assertEqual(worker.stop(), 0)
            self.assertIn(reason, worker.output)
            self.assertEqual(self.client.get(KEY), "good")
            self.assertEqual(self.client.all_partitions()[0]["workers"], [])

    def test_partitions_begin_with_their_ancestors_checkpoint_after_a_resize(self):
        own = "$URING_PARTITION_COUNT/$URING_PARTITION"
        self.work("partitions", f"save {own}; note {own} $URING_CHECKPOINT; {SLEEP}", "--count=2")
        self.wait_for("2/0")
        self.wait_for("2/1")
        self.client.put("checkpoints/partitions/feeds/1/0", "older")
        self.client.partitions("feeds").resize(6)
        for number in range(6):
            self.wait_for(f"6/{number} 2/{number % 2}")


@slow
class FailedWriteTests(WorkTestCase):
    """A lock stands for the item, because it is fenced in the same way."""

    def write(self, line, *errors):
        """Write a last checkpoint, and return the transactions that fail with ``errors``."""
        errors, failed = list(errors), []

        def txn(*arguments):
            if errors:
                failed.append(arguments)
                raise errors.pop(0)
            return self.lock.txn(*arguments)

        share = SimpleNamespace(txn=txn, title="an item", _core=self.lock._core)
        file = CheckpointFile(self.client, share, [KEY], self.lock.ttl)
        file.load()
        with file.opened("uring-test-") as (_, pipe):
            os.write(pipe, line)
        return failed

    def setUp(self):
        super().setUp()
        self.lock = self.enterContext(self.client.lock("item", ttl=600))

    def test_last_checkpoint_is_retried_after_an_outage(self):
        self.write(b"last\n", *[OutcomeUnknown("no reply")] * 3)
        self.assertEqual(self.client.get(KEY), "last")

    def test_late_copy_of_a_write_does_not_replace_a_newer_checkpoint(self):
        (late,) = self.write(b"old\n", OutcomeUnknown("no reply"))
        self.write(b"new\n")
        self.lock.txn(*late)
        self.assertEqual(self.client.get(KEY), "new")

    def test_refused_checkpoint_is_reported_and_given_up(self):
        self.write(b"last\n", *[DiskFull("the cluster is full")] * 3)
        self.assertIsNone(self.client.get(KEY))
        self.wait_until(lambda: "the cluster is full" in str(self.client.health()))
