"""A session that closes does not register again."""

from tests.client.base import MemoryClusterTestCase


async def job(run):
    pass


class ClosingTests(MemoryClusterTestCase):
    def assert_closes_cleanly(self, owner):
        self.pass_time(2)
        self.cluster.asked.clear()
        closing = self.start(owner.close())
        self.pass_time(1)
        self.successResultOf(closing)
        self.assertNotIn("Grant", self.cluster.asked)
        self.assertIn("Revoke", self.cluster.asked)

    def test_leaving_member_takes_no_new_lease(self):
        self.assert_closes_cleanly(self.done(self.client.group("web").join("me").start()))
        self.assertEqual(self.keys(), [])

    def test_stopping_timer_worker_takes_no_new_lease(self):
        self.client.timers("set").start(job)
        self.assert_closes_cleanly(self.client)
