"""A cluster that has reached its quota stops producers, but not workers."""

import contextlib
import tempfile
from pathlib import Path
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.nodes import running_nodes
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Client
from uring.errors import DiskFull


@slow
class QuotaTests(SynchronousTestCase):
    def test_backlog_drains_while_locks_and_schedules_work(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="uring-quota-")))
        options = "--quota-mb=2", "--snapshot-bytes=200000"
        nodes = self.enterContext(running_nodes(directory, 3, *options))
        client = self.enterContext(Client(*[each.address for each in nodes]))
        mails = client.timers("mails", keep=3600)
        runs = []
        random = Random(0)

        def is_full():
            names = [random.randbytes(8).hex() for _ in range(20)]
            options = {
                "after": 0,
                "data": random.randbytes(4000).hex(),
                "concurrency_key": "tenant",
            }
            try:
                mails.set_many(dict.fromkeys(names, options))
            except DiskFull:
                return True
            return False

        def accepts_keys():
            with contextlib.suppress(DiskFull):
                return client.put("key", "value")

        wait_until(is_full)
        waiting = {each.name for each in mails.list()}
        mails.pause()
        mails.resume()
        with client.lock("report", wait=WAIT_SECONDS):
            client.rate_limit("crm", rate=10).acquire()
        client.schedule("tick", every=0.2).start(runs.append)
        wait_until(lambda: len(runs) > 1)
        served = set()
        mails.start(lambda run: served.add(run.timer))
        wait_until(lambda: served == waiting and not mails.list(limit=1))
        wait_until(accepts_keys)
