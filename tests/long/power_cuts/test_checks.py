"""The run notices each kind of loss, and recognizes a compaction only while it lasts."""

from pathlib import Path
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.long.power_cuts import activity
from tests.long.power_cuts.ledger import CHANGED, KEYS, Ledger, key_of, value_of


class LedgerTests(SynchronousTestCase):
    def setUp(self):
        self.ledger = Ledger(Random(1))
        self.ledger.acknowledge(self.ledger.begin(KEYS, changes_older=False))
        self.second = self.ledger.begin(KEYS, changes_older=True)
        self.before = self.written(0, range(KEYS), by=0)
        self.after = (
            self.written(0, range(CHANGED), by=1)
            | self.written(0, range(2 * CHANGED, KEYS), by=0)
            | self.written(1, range(KEYS), by=1)
        )

    def written(self, creator, indexes, by):
        return {key_of(creator, each): value_of(key_of(creator, each), by) for each in indexes}

    def violations(self, store):
        for item in store.items():
            self.ledger.read_back(*item)
        return list(self.ledger.violations())

    def test_an_unacknowledged_transaction_can_be_absent_or_whole(self):
        self.assertEqual(self.violations(self.before), [])
        self.setUp()
        self.assertEqual(self.violations(self.after), [])

    def test_an_acknowledged_transaction_cannot_be_absent(self):
        self.ledger.acknowledge(self.second)
        self.assertIn("the acknowledged transaction 1", self.violations(self.before)[-1])

    def test_a_missing_revived_outdated_or_damaged_key_is_a_violation(self):
        for change in (
            lambda store: store.pop(key_of(1, 7)),
            lambda store: store.update(self.written(0, [CHANGED], by=0)),
            lambda store: store.update(self.written(0, [0], by=0)),
            lambda store: store.update({key_of(1, 7): "damaged"}),
        ):
            self.setUp()
            change(self.after)
            self.assertEqual(len(self.violations(self.after)), 1)


class ActivityTests(SynchronousTestCase):
    def test_a_compaction_lasts_until_leveldb_logs_its_result(self):
        data = Path(self.mktemp())
        (data / "db").mkdir(parents=True)
        self.assertEqual(activity.compaction(data), "")
        begun = "12:00 Compacting 4@0 + 2@1 files\n12:01 Generated table #9@0: 5 keys\n"
        (data / "db/LOG").write_text(begun)
        self.assertEqual(activity.compaction(data), "Compacting 4@0 + 2@1 files")
        (data / "db/LOG").write_text(begun + "12:02 compacted to: files[ 0 6 0 0 0 0 0 ]\n")
        self.assertEqual(activity.compaction(data), "")
