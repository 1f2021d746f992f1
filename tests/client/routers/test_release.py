"""When a released key ends, and which ownership later requests get."""

from twisted.internet.defer import Deferred

from tests.client.routers.scenario import Use
from tests.client.routers.table_scenario import MOMENT, TableScenario


class ReleaseTests(TableScenario):
    def test_an_unused_key_ends_immediately_despite_its_claimer(self):
        use = self.begin()
        self.live.add_claimer()
        self.live.leave(use)
        self.live.release()
        self.pass_time(0)
        self.assertTrue(self.has_exited())

    def test_a_request_waits_for_the_releasing_one_and_starts_the_key_again(self):
        use = self.begin()
        self.pass_time(5)
        self.live.release()
        request = self.request(Use())
        self.pass_time(MOMENT)
        self.assertFalse(use.is_interrupted or self.has_exited())
        self.live.leave(use)
        self.pass_time(0)
        self.assertIsNot(self.successResultOf(request), self.live)
        self.assertEqual(self.events, ["start", "exit", "start"])

    def test_requests_are_served_while_a_listener_or_a_task_keeps_the_key(self):
        for kind in ("socket", "events", "task"):
            use = self.begin(kind)
            self.live.release()
            self.assertTrue(self.admits(self.live))
            self.live.leave(use)
            self.pass_time(0)
            self.assertFalse(self.live.is_held)

    def test_requests_wait_for_a_long_call_only_for_a_second_after_the_first_release(self):
        long = self.begin()
        self.live.release()
        self.pass_time(0.5)
        self.live.release()
        request = self.request(Use())
        self.assert_happens_at(1, lambda: request.called)
        self.live.leave(long)
        self.assertFalse(self.admits(self.live), "steady short requests would keep the key")

    def test_a_key_that_its_lifespan_releases_serves_those_that_wait_for_its_start(self):
        self.starting = Deferred()
        uses = [Use(), Use()]
        requests = [self.request(each) for each in uses]
        self.table.keys["x"].release()
        self.starting.callback(None)
        self.pass_time(0)
        for request, use in zip(requests, uses, strict=True):
            live = self.successResultOf(request)
            live.is_wanted = True
            live.leave(use)
        self.pass_time(0)
        self.assertEqual(self.events, ["start", "exit"])
