"""Workers of the latest release, which report no items, share a set with current ones."""

from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.older_release import older_source
from tests.support.programs import Program, environment, python
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Client
from uring.testing import fresh_node

NAMES = [f"bot-{number}" for number in range(20)]
WORKER = """
import sys
from uring.client.sync import Client

def serve(item):
    item.put(f"owners/{item.name}", sys.argv[1])
    item.wait_lost()

Client().assignments("bots", 16).run(serve)
"""


@slow
class MixedReleaseTests(SynchronousTestCase):
    def start(self, name, **variables):
        variables = environment(self.folder, URING_ENDPOINTS=self.endpoint, **variables)
        command = python("-c", WORKER, name)
        return self.enterContext(Program(command, self.folder / f"{name}.log", env=variables))

    def wait_for_owners(self, *expected):
        def has_settled():
            owners = [item.value for item in self.client.keys("owners/")]
            return len(owners) == len(NAMES) and set(owners) == set(expected)

        wait_until(has_settled, f"the owners {expected}")

    def test_items_move_between_the_releases_in_both_directions(self):
        self.folder = Path(self.enterContext(TemporaryDirectory()))
        self.endpoint = self.enterContext(fresh_node()).endpoint
        self.client = self.enterContext(Client(self.endpoint, timeout=WAIT_SECONDS))
        for name in NAMES:
            self.client.assignments("bots").add(name)
        current = self.start("current")
        wait_until(lambda: any(each["loads"] for each in self.client.all_partitions()), "a report")
        old = self.start("old", PYTHONPATH=older_source("0.19.1"))
        self.wait_for_owners("current", "old")
        current.kill()
        self.wait_for_owners("old")
        current.start()
        self.wait_for_owners("current", "old")
        self.assertEqual(old.stop(), 0)
        self.wait_for_owners("current")
