"""An idle worker's search for a newer worker with its name."""

import json
from unittest.mock import Mock

import msgspec

from tests.client.base import MemoryClusterTestCase
from uring.client import delete_op, put_op
from uring.client.partitions import namesakes
from uring.core.recipes.partitions import PartitionKeys

KEYS = PartitionKeys("mail")


class NamesakeTests(MemoryClusterTestCase):
    def join(self, number, name):
        record = json.dumps({"name": name, "pid": number})
        self.done(self.client.txn(then=[put_op(f"{KEYS.workers}{number}", record)]))

    def test_a_newer_namesake_is_reported_and_each_record_is_decoded_once(self):
        spy, problem = Mock(wraps=msgspec, MsgspecError=msgspec.MsgspecError), Mock()
        self.patch(namesakes, "msgspec", spy)
        self.join(1, "web")
        self.join(2, "web")
        self.start(namesakes.report_namesake(self.client._context, KEYS, 2, "web", problem))
        self.pass_time(namesakes.IDLE_SECONDS + 0.5)
        for number in range(3, 10):
            self.join(number, f"other {number}")
        problem.report.assert_not_called()
        self.join(10, "web")
        self.assertIn("process 10", problem.report.call_args.args[0])
        problem.reset_mock()
        self.done(self.client.txn(then=[delete_op(f"{KEYS.workers}10")]))
        problem.resolve.assert_called_once()
        self.assertEqual(spy.json.decode.call_count, 10)
