"""Iteration over LevelDB, pending changes and transactions: its results, and the work it takes."""

import itertools
from bisect import bisect_left, insort
from contextlib import nullcontext
from random import Random
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.store.base import DirectoryTestCase, gather, run, sync, write
from tests.selection import slow
from uring.raft_node.store import overlay, tombstones
from uring.raft_node.store.database import Database, iterate_state
from uring.raft_node.store.failures import Health
from uring.raft_node.store.overlay import Overlay
from uring.raft_node.store.records import DATA
from uring.raft_node.store.value_log import ValueLog

KEYS = [bytes(key) for size in (1, 2, 3) for key in itertools.product(b"\0ab\xff", repeat=size)]


def selected(model, prefix, start, stop):
    return [
        (key, value)
        for key, value in sorted(model.items())
        if value is not None and key.startswith(prefix) and start <= key < (stop or key + b"\0")
    ]


class ModelTests(DirectoryTestCase):
    def check(self, random, source, model):
        """Compare the start of a random range, as most callers read only that."""
        bounds = [random.choice((b"", random.choice(KEYS))) for _ in range(3)]
        bounds[0] = bounds[0][:1]
        count = random.choice((1, 3, 1000))
        expected = selected(model, *bounds)[:count]
        self.assertEqual(list(itertools.islice(source.iterate(*bounds), count)), expected)
        keys = itertools.islice(source.iterate_keys(*bounds), count)
        self.assertEqual(list(keys), [key for key, _ in expected])

    def change(self, random, transaction, model):
        ordered = sorted(KEYS)
        first = random.randrange(len(ordered))
        if random.random() < 0.5:
            changes = dict.fromkeys(ordered[first : first + random.randrange(1, 20)])
        else:
            changes = {key: random.randbytes(random.randrange(3)) for key in random.sample(KEYS, 6)}
        model.update(changes)
        if random.random() < 0.5:
            transaction.put_all(changes)
            return
        for key, value in changes.items():
            if value is None:
                transaction.delete(key)
            else:
                transaction.put(key, value)

    def transact(self, random, state, model):
        transaction = state.begin()
        for _ in range(random.randrange(4)):
            earlier = transaction.iterate(b"") if random.random() < 0.3 else None
            before = selected(model, b"", b"", b"")
            self.change(random, transaction, model)
            self.check(random, transaction, model)
            if earlier is not None:
                self.assertEqual(list(earlier), before)
        transaction.commit(1, 1)

    @slow
    def test_like_a_dictionary(self):
        """Transactions, the state and old views are right, whichever gaps are remembered."""
        directory = self.open()
        write(directory.log, run(1, 1))
        state, model, views, jobs = directory.state, {}, [], []
        for seed in range(400):
            random = Random(seed)
            if seed % 20 == 0:
                self.patch(tombstones, "SLOW_SECONDS", random.choice((-1, 10)))
                self.patch(tombstones, "GAP_KEYS", random.choice((1, 2, 64)))
                self.patch(tombstones, "GAPS_MAX", random.choice((2, 128)))
                self.patch(overlay, "HIDDEN_KEYS", random.choice((1, 3)))
            self.transact(random, state, model)
            step = random.randrange(6)
            if step == 0:
                views.append((state.view(), dict(model)))
            elif step == 1:
                jobs.append(state.write())
            elif step == 2 and jobs:
                job = jobs.pop(0)
                job.write()
                self.check(random, state, model)
                job.done()
            elif step == 3:
                state.write_all()
            if seed % 150 == 149:
                sync(state)
            if len(views) > 3:
                views.pop(0)[0].close()
            if views and random.random() < 0.3:
                self.check(random, *random.choice(views))
            self.check(random, state, model)
        for view, _ in views:
            view.close()

    def test_keys_without_values(self):
        """The value log is not read for the keys alone."""
        state = self.open().state
        transaction = state.begin()
        transaction.append(b"c1", b"value")
        transaction.commit(0, 0)
        state.write_all()
        next((self.path / "db").glob("*.values")).write_bytes(b"")
        view = state.view()
        self.addCleanup(view.close)
        for source in (state, state.begin(), view):
            self.assertEqual(list(source.iterate_keys(b"c")), [b"c1"])

    def test_view_does_not_block_the_reactor(self):
        """The state can be read while a thread is in the middle of reading a view."""
        state = self.open().state
        state.cache.limit = 0
        gather(state, 0, {b"a": b"1"})
        view = state.view()
        self.addCleanup(view.close)
        with view._reading():
            self.assertFalse(state.database.gate.locked())
            self.assertEqual(state.get(b"a"), b"1")


COUNT = 2000
NAMES = [b"%05d" % number for number in range(COUNT)]
ORDERS = {
    "ascending": NAMES,
    "descending": NAMES[::-1],
    "shuffled": Random(1).sample(NAMES, COUNT),
}


@slow
class OverlayWorkTests(SynchronousTestCase):
    """The work is the number of stored items that are read."""

    def setUp(self):
        self.work = 0

    def stored(self, start, stop):
        for place in range(bisect_left(NAMES, start), bisect_left(NAMES, stop)):
            self.work += 1
            yield NAMES[place], b""

    def test_deleted_one_by_one(self):
        """Deleted keys are not skipped again and again, in whichever order they are deleted."""
        for name, order in ORDERS.items():
            self.work, changes = 0, Overlay()
            for key in order:
                changes.unsorted[key] = None
                for start in (b"", key):
                    next(changes.iterate(self.stored, start, b"z"), None)
            self.assertLess(self.work, 20 * COUNT, name)

    def test_own_changes_are_sorted_once(self):
        """Short iterations between many writes compare each key only a few times."""
        test = self

        class Key(bytes):
            def __lt__(self, other):
                test.work += 1
                return bytes.__lt__(self, other)

        changes = Overlay()
        for key in ORDERS["shuffled"]:
            changes.unsorted[Key(key)] = b"new"
            self.assertEqual(next(changes.iterate(lambda *_: iter(()), key, b"z")), (key, b"new"))
        self.assertLess(self.work, 100 * COUNT)


class Tombstones:
    """A LevelDB that never forgets a deleted key, and counts the entries that its cursor passes."""

    def __init__(self):
        self.keys, self.present, self.place, self.work = [], set(), 0, 0
        self.value_bytes = 0

    def seconds(self):
        return self.work * tombstones.SLOW_SECONDS / 50

    def write_batch(self, transaction):
        self.batch = {}
        return self

    def put(self, key, value):
        self.batch[key] = value

    def delete(self, key):
        self.batch[key] = None

    def __enter__(self):
        return self

    def __exit__(self, *error):
        for key, value in self.batch.items():
            place = bisect_left(self.keys, key)
            if self.keys[place : place + 1] != [key]:
                insort(self.keys, key)
            (self.present.discard if value is None else self.present.add)(key)

    def raw_iterator(self, **options):
        return nullcontext(self)

    def _move(self, place, step):
        self.place = place
        self.work += 1 + self.value_bytes // 4096
        while self.valid() and self.key() not in self.present:
            self.place += step
            self.work += 1

    def valid(self):
        return 0 <= self.place < len(self.keys)

    def key(self):
        return self.keys[self.place]

    def value(self):
        return bytes(self.value_bytes)

    def seek(self, key):
        self._move(bisect_left(self.keys, key), 1)

    def seek_to_last(self):
        self._move(len(self.keys) - 1, -1)

    def next(self):
        self._move(self.place + 1, 1)

    def prev(self):
        self._move(self.place - 1, -1)


class TombstoneWorkTests(SynchronousTestCase):
    """Without gaps, each of these tests passes a million entries or more."""

    def fill(self):
        self.db = Tombstones()
        self.patch(tombstones, "perf_counter", self.db.seconds)
        self.patch(tombstones, "thread_time", self.db.seconds)
        self.database = Database(self.db, ValueLog(None, ()), Health())
        self.database.write(dict.fromkeys([*NAMES, b"z"], b""))

    def first(self, start):
        return next(iterate_state(self.database.reading, start, b"zz", with_values=False))[0]

    @slow
    def test_deleted_one_by_one(self):
        for name, order in ORDERS.items():
            self.fill()
            for key in order:
                self.database.write({key: None})
                self.first(b"")
                self.first(key)
            self.assertLess(self.db.work, 100 * COUNT, name)

    def test_deleted_in_batches(self):
        """The writer finds these gaps, so that not even the first iteration crosses them."""
        for name in ("ascending", "descending"):
            self.fill()
            for place in range(0, COUNT, 100):
                self.database.write(dict.fromkeys(ORDERS[name][place : place + 100]))
            self.assertLess(self.db.work, 5 * COUNT, name)
            self.db.work = 0
            self.assertEqual(self.first(b""), b"z")
            self.assertLess(self.db.work, 5, name)

    @slow
    def test_deleted_before_the_start(self):
        """After a restart, no gap is known."""
        for name, order in ORDERS.items():
            self.fill()
            self.db.present = {DATA + b"z"}
            for key in order:
                self.assertEqual(self.first(key), b"z")
            self.assertLess(self.db.work, 50 * COUNT, name)

    def test_one_seek(self):
        """A seek reads a block of each level, so only a write makes an iteration seek again."""
        self.fill()
        self.db.seek = Mock(wraps=self.db.seek)
        items = iterate_state(self.database.reading, b"", b"zz", with_values=False)
        self.assertEqual([key for key, _ in itertools.islice(items, 300)], NAMES[:300])
        self.assertEqual(self.db.seek.call_count, 1)
        self.database.write({b"y": b""})
        self.assertEqual([key for key, _ in items], [*NAMES[300:], b"y", b"z"])
        self.assertEqual(self.db.seek.call_count, 2)

    def test_large_values_are_no_gaps(self):
        """A step to a large value is slow, but a seek would be slower."""
        self.fill()
        self.db.value_bytes, self.db.seek = 1 << 20, Mock(wraps=self.db.seek)
        for _ in range(2):
            list(iterate_state(self.database.reading, b"", NAMES[20], with_values=False))
        self.assertEqual(self.db.seek.call_count, 2)

    def test_a_large_value_is_copied_only_once(self):
        self.fill()
        self.db.value_bytes, self.db.value = 1 << 20, Mock(wraps=self.db.value)
        items = list(iterate_state(self.database.reading, NAMES[0], NAMES[20]))
        self.assertEqual([len(value) for _, value in items], [1 << 20] * 20)
        self.assertLessEqual(self.db.value.call_count, 21)  # the walk also sees the next key

    @slow
    def test_queue(self):
        """Keys are added at the end, and deleted at the front."""
        self.fill()
        self.database.write(dict.fromkeys(NAMES))
        for number in range(COUNT):
            self.database.write({b"q%05d" % (number + 3): b"", b"q%05d" % number: None})
            self.assertEqual(self.first(b""), b"q%05d" % max(3, number + 1))
        self.assertLess(self.db.work, 100 * COUNT)


class CachedValueTests(DirectoryTestCase):
    def test_values_in_the_cache_are_not_copied(self):
        state, value = self.open().state, bytes(3000)
        transaction = state.begin()
        transaction.put(b"k1", value)
        transaction.commit(0, 0)
        state.write_all()
        self.assertIs(next(state.iterate(b"k"))[1], value)
        state.cache.clear()
        self.assertEqual(list(state.iterate(b"k")), [(b"k1", value)])
