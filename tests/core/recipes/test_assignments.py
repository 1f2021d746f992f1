"""The keys of assignments."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.core.recipes.examples import few
from uring.core.recipes.assignments import BITS, COUNT_MAX, AssignmentKeys, group, placement
from uring.core.recipes.partitions import partition_number

KEYS = AssignmentKeys("bots")
names = st.text("ab/0é ", min_size=1)


class KeysTests(SynchronousTestCase):
    @few
    @given(names)
    def test_only_the_keys_of_an_item_have_its_name(self, name):
        self.assertEqual({KEYS.name_in(KEYS.item(name)), KEYS.name_in(KEYS.error(name))}, {name})
        self.assertIsNone(KEYS.name_in(AssignmentKeys("other").item(name)))
        self.assertIsNone(KEYS.name_in(f"{KEYS.items}{'2' * BITS}/{name}"))

    @few
    @given(names, st.integers(1, COUNT_MAX))
    def test_an_item_is_in_the_group_of_its_partition(self, name, count):
        prefix = KEYS.items + group(partition_number(name, count), count)
        self.assertTrue(KEYS.item(name).startswith(prefix))

    @few
    @given(names, st.sampled_from([1, 2, 8, 64]))
    def test_a_power_of_two_puts_an_item_in_no_other_group(self, name, count):
        key = KEYS.item(name).removeprefix(KEYS.items)
        numbers = [each for each in range(count) if key.startswith(group(each, count))]
        self.assertEqual(numbers, [partition_number(name, count)])

    @few
    @given(names, st.integers(0, 7))
    def test_an_item_is_served_if_a_worker_owns_its_partition(self, name, last):
        owner = {"name": "worker", "value": "", "host": "host", "pid": 1}
        partitions = {"count": 8, "workers": [owner | {"ranges": [[0, last]]}]}
        partitions |= {"stopping": [], "paused": [], "set_aside": [], "suspects": []}
        found = placement(partitions, name)
        expected = ("served", owner) if partition_number(name, 8) <= last else ("unserved", None)
        self.assertEqual((found["state"], found["owner"]), expected)
