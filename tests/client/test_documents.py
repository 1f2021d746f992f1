"""The reference of the client describes every member, and describes it once."""

import inspect
import re
from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

import uring.client
import uring.client.ring
import uring.client.sync
import uring.testing
from codegen import sync_client
from docs.generate.api.entries import all_entries, resolve
from tests.selection import slow
from uring.integrations import django, sqlalchemy

MODULES = (uring.client, uring.client.ring, uring.client.sync, uring.testing, django, sqlalchemy)
UNLISTED = {
    *("JobLogFilter.filter", "Settings.get"),  # Python's documentation describes these
    *(f"WebSocketSession.{name}" for name in ("connection_lost", "drop", "send", "text_received")),
    "Assignment.fence",  # only raises an error that points to ``fences``
    "TestingNode.engine",  # for uring's own tests
    *(  # docs/api/asyncio.md describes these once, for Lock
        f"{cls}.{name}"
        for cls in ("Assignment", "Leadership", "Partition", "Run", "TimerRun")
        for name in ("run", "when_lost")
    ),
}


def documented_members(cls):
    """Yield the public methods and properties that have a docstring."""
    for name, member in inspect.getmembers(cls):
        is_own = inspect.isfunction(member) or isinstance(member, property)
        text = inspect.getdoc(member)
        if is_own and name[0] != "_" and text and ":meta private:" not in text:
            yield name


class CompletenessTests(SynchronousTestCase):
    @slow
    def test_each_member_has_an_entry_of_its_own_or_shares_one(self):
        missing = {
            f"{name}.{member}"
            for module in MODULES
            for name in module.__all__
            if inspect.isclass(cls := getattr(module, name)) and not issubclass(cls, Exception)
            for member in documented_members(cls)
            if resolve(f"{name}.{member}", module.__name__, name) is None
        }
        self.assertEqual(sorted(missing - UNLISTED), [])

    @slow
    def test_no_member_is_described_for_two_clients(self):
        names = Counter(name.replace(".sync.", ".") for name in all_entries())
        twice = [name for name, count in names.items() if count > 1]
        self.assertEqual(twice, ["uring.client.Client"])  # whose arguments differ in Twisted

    def test_the_internals_of_a_partition_are_left_out(self):
        for name in ("give_up", "was_offered", "next"):
            self.assertIn(":meta private:", getattr(uring.client.sync.Partition, name).__doc__)

    @slow
    def test_blocking_classes(self):
        """They are up to date: otherwise, run ``python -m codegen.sync_client``."""

        def classes(source):
            return re.sub(r"[\s,'\"]", "", source[source.index("\nclass ") :])

        self.assertEqual(classes(sync_client.TARGET.read_text()), classes(sync_client.generate()))
