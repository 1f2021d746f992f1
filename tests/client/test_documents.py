"""The reference of the client describes every member, and describes it once."""

import inspect
import re
from collections import Counter
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import uring.client
import uring.client.sync
from docs.member_order import listed_members, with_ordered_members
from docs.shared_entries import candidates
from tests.client import generate_sync
from uring.integrations import django, sqlalchemy

API = Path(__file__).parents[2] / "docs" / "api"
TEXT = "".join(page.read_text("utf-8") for page in API.iterdir())
ENTRIES = [*re.findall(r"^\.\. auto\w+:: (\S+)", TEXT, re.MULTILINE), *listed_members(TEXT)]
UNLISTED = {
    *("JobLogFilter.filter", "Settings.get"),  # Python's documentation describes these
    *(f"WebSocketSession.{name}" for name in ("connection_lost", "drop", "send", "text_received")),
}


def documented_members(cls):
    """Yield the public methods and properties that have a docstring."""
    for name, member in inspect.getmembers(cls):
        is_own = inspect.isfunction(member) or isinstance(member, property)
        text = inspect.getdoc(member)
        if is_own and name[0] != "_" and text and ":meta private:" not in text:
            yield name


class CompletenessTests(SynchronousTestCase):
    def test_each_member_has_an_entry_of_its_own_or_shares_one(self):
        missing = {
            f"{name}.{member}"
            for module in (uring.client, uring.client.sync, django, sqlalchemy)
            for name in module.__all__
            if inspect.isclass(cls := getattr(module, name)) and not issubclass(cls, Exception)
            for member in documented_members(cls)
            if set(candidates(member, module.__name__, name)).isdisjoint(ENTRIES)
        }
        self.assertEqual(sorted(missing - UNLISTED), [])

    def test_no_member_is_described_for_two_clients(self):
        names = Counter(name.replace(".sync.", ".") for name in ENTRIES)
        twice = [name for name, count in names.items() if count > 1]
        self.assertEqual(twice, ["uring.client.Client"])  # whose arguments differ in Twisted

    def test_members_appear_in_the_order_of_their_list(self):
        page = with_ordered_members((API / "timers.md").read_text("utf-8"))
        members = re.findall(r"   \.\. auto(\w+):: (\w+)", page)
        self.assertEqual(members[:3], [("method", "set"), ("method", "cancel"), ("method", "run")])
        self.assertIn(("property", "is_stopping"), members)

    def test_the_internals_of_a_partition_are_left_out(self):
        for name in ("give_up", "was_offered", "next"):
            self.assertIn(":meta private:", getattr(uring.client.sync.Partition, name).__doc__)

    def test_blocking_classes(self):
        """They are up to date: otherwise, run ``python -m tests.client.generate_sync``."""

        def classes(source):
            return re.sub(r"[\s,'\"]", "", source[source.index("\nclass ") :])

        self.assertEqual(
            classes(generate_sync.TARGET.read_text()), classes(generate_sync.generate())
        )
