"""The reference of the client leaves nothing out."""

import inspect
import re
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import uring.client.asyncio
import uring.client.sync
from docs.member_order import ordered_members, with_ordered_members
from tests.client import generate_sync
from uring.client import Client, Lock, WebSocketSession, public_errors

DOCS = Path(__file__).parents[2] / "docs"
PAGES = ("python-client.md", "recipes.md", "schedules.md", "partitions.md", "assignments.md")


class CompletenessTests(SynchronousTestCase):
    def test_everything_is_there(self):
        """Every public class and function is named, and every call of a client, lock and socket."""
        text = "".join((DOCS / "reference" / name).read_text("utf-8") for name in PAGES)
        names = {*uring.client.asyncio.__all__, *uring.client.sync.__all__}
        for kind in (Client, Lock, WebSocketSession):
            names |= {name for name, _ in inspect.getmembers(kind) if not name.startswith("_")}
        names -= {*vars(public_errors)}  # errors.md lists them by their codes
        names -= {"drop", "send", "text_received", "connection_lost", "TimerArguments"}
        self.assertEqual(
            [name for name in sorted(names) if not re.search(rf"\b{name}\b", text)], []
        )

    def test_administration_and_aliases_come_last_and_nothing_is_lost(self):
        page = with_ordered_members((DOCS / "reference" / "python-api.md").read_text("utf-8"))
        for kind in (Client, uring.client.sync.Client):
            names = ordered_members(kind)
            self.assertIn(" ".join(names), " ".join(re.findall(r"   \.\. auto\w+:: (\w+)", page)))
            self.assertEqual(set(names), {it for it in dir(kind) if it[0] != "_"} - {"reactor"})
            expected = ["timers", "put", "add_member", "backup", "store"]
            self.assertEqual([name for name in names if name in expected], expected)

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
