"""A worker's figures, notices and reports, on a simulated clock."""

import pickle
from contextlib import nullcontext
from types import SimpleNamespace

from twisted.internet.defer import Deferred

from tests.client.routers.table_scenario import TableScenario
from uring.client.routers.counting import mistakes, monitor, traffic
from uring.client.routers.counting.monitor import TICK_SECONDS, Monitor
from uring.client.routers.counting.traffic import Tally
from uring.client.workers import reports
from uring.core.recipes.routers import report_key
from uring.core.recipes.worker_reports import KEY_LENGTH, RoutingReport, WorkerReport
from uring.errors import DiskFull, Unavailable


class MonitorTestCase(TableScenario):
    """Also acts as the worker's owners, and as its cluster."""

    subject = "the worker"
    error = Unavailable

    def setUp(self):
        super().setUp()
        self.patch(reports, "put_op", lambda key, value, lease: value)
        context = SimpleNamespace(runtime=self.runtime, lease_calls=lambda ttl: self)
        self.reports = reports.Reports(context, "reports/", 10)
        self.lease.id = 1
        self.written = []
        self.others = []
        self.silent = []
        self.is_refusing = False
        self.is_hanging = False
        self.patch(monitor, "watching", self.watching)
        self.monitor = Monitor(context, self, lambda: self.silent)
        self.enterContext(self.monitor.running())
        self.wait(1)

    def watching(self, progress, on_blocked):
        self.on_blocked = on_blocked
        return nullcontext()

    async def txn(self, then, repeatable):
        if self.is_refusing:
            raise self.error("on purpose")
        self.written += then
        if self.is_hanging:
            await Deferred()

    async def keys(self, prefix):
        if self.is_refusing:
            raise Unavailable("on purpose")
        for lease, value in enumerate(self.others, 2):
            yield SimpleNamespace(key=report_key(prefix, lease), lease=lease, value=value)

    async def has_recorded_keys(self):
        return False

    def wait(self, seconds):
        self.clock.pump([0.5] * int(2 * seconds))

    def count(self, key="k", seconds=0.001):
        tally = Tally(self.monitor.traffic, key)
        tally.route = "local"
        tally.began -= seconds
        tally.count()
        self.monitor.traffic.recent.calls.append(key)

    @property
    def report(self):
        return WorkerReport.decode(self.written[-1]).routing

    def notices_after(self, seconds):
        self.wait(seconds)
        return [each.kind for each in self.report.notices]


class ReportTests(MonitorTestCase):
    def test_a_busy_worker_writes_every_ten_seconds_with_its_rate(self):
        for _ in range(60):
            self.count()
            self.wait(0.5)
        self.assertEqual((len(self.written), self.report.rates), (4, {"local": 2}))

    def test_an_idle_worker_writes_nothing_and_readers_let_its_figures_expire(self):
        self.count()
        self.wait(200)
        report = self.report
        self.assertEqual(len(self.written), 2)
        self.assertEqual(report.at(report.reported_at + 20), report)
        later = report.at(report.reported_at + 30)
        self.assertEqual((later.rates, later.busiest), ({}, (("k", 1),)))
        later = report.at(report.reported_at + 61)
        self.assertEqual((later.requests, later.busiest, later.slowest), ({"local": 1}, (), ()))

    def test_a_refused_report_is_retried_without_a_warning(self):
        self.is_refusing = True
        self.count()
        self.wait(30)
        self.is_refusing = False
        self.wait(10)
        self.assertEqual((self.report.requests, self.logged), ({"local": 1}, []))

    def test_a_full_cluster_causes_one_warning(self):
        self.is_refusing = True
        self.error = DiskFull
        self.count()
        self.wait(30)
        self.assertEqual(len(self.logged), 1)

    def test_a_hanging_write_is_no_stall_and_is_not_overtaken(self):
        self.is_hanging = True
        self.count()
        self.wait(30)
        self.successResultOf(self.reports.publish(self.lease))
        self.assertEqual((len(self.written), self.logged), (2, []))

    def test_a_new_lease_gets_a_report_immediately_even_with_the_same_id(self):
        self.lease = None
        self.wait(1)
        self.lease = SimpleNamespace(id=1)
        self.wait(1)
        self.assertEqual(len(self.written), 2)


class RecentTests(MonitorTestCase):
    def test_a_hot_key_and_a_slow_one_stand_out_among_many_in_bounded_memory(self):
        self.count("slow", 3)
        for number in range(20_000):
            self.count(str(number) if number % 100 else "hot")
            if number % 100 == 99:
                self.monitor.traffic.recent.advance(1)
        self.assertLess(len(pickle.dumps(self.monitor.traffic.recent)), 20_000)
        self.wait(10)
        self.assertEqual(self.report.busiest[0], ("hot", 200))
        self.assertEqual(self.report.slowest[0], ("slow", 3))
        self.assertLess(len(self.written[-1]), 500)

    def test_a_worker_that_is_only_owner_or_only_entry_has_bounded_memory(self):
        recent = self.monitor.traffic.recent
        for note in (recent.calls.append, lambda key: recent.waits.append((key, 1))):
            for number in range(5000):
                note(str(number))
            recent.advance(1)
            self.assertLess(len(pickle.dumps(recent)), 20_000)

    def test_keys_are_forgotten_after_about_a_minute(self):
        self.count("old")
        for keys in (["new", "old"], ["new"]):
            self.wait(40)
            self.count("new")
            self.wait(1)
            self.assertEqual(sorted(dict(self.report.busiest)), keys)

    def test_a_long_key_is_shortened(self):
        self.count("\0" * 512)
        self.wait(10)
        self.assertEqual(self.report.busiest, (("\0" * (KEY_LENGTH - 1) + "…", 1),))

    def test_only_the_last_lost_sessions_are_remembered(self):
        self.patch(traffic, "SESSIONS_REMEMBERED", 2)
        for key in "abaca":
            self.monitor.traffic.note_lost_session(key)
        self.assertEqual(self.monitor.traffic.lost_sessions, 4)


class NoticeTests(MonitorTestCase):
    def test_a_stall_of_five_seconds_is_a_notice_for_about_a_minute_and_is_logged_once(self):
        self.clock.advance(4)
        self.assertEqual(self.notices_after(10), [])
        self.assertEqual(self.report.stall, 4 - TICK_SECONDS)
        for seconds in (5.001, 100):
            self.clock.advance(seconds)
            self.assertEqual(self.notices_after(50), ["blocked"])
            self.assertEqual(self.notices_after(25), [])
        self.assertEqual(len(self.logged), 1)

    def test_a_loop_that_stays_blocked_is_logged_with_the_code_that_blocks_it(self):
        for count in (0, 1, 1):
            self.clock.rightNow += 6
            self.on_blocked("view() at app.py:7")
            self.assertEqual(len(self.logged), count)
        self.assertIn("app.py:7", self.logged[0]["message"])
        self.assertEqual(self.notices_after(10), ["blocked"])
        self.assertNotIn("app.py", self.written[-1])

    def test_each_line_that_blocks_for_five_seconds_is_logged_once(self):
        for position, seconds in (("a()", 9), ("brief()", 2), ("b()", 6), ("a()", 6)):
            self.on_blocked(position)
            self.clock.advance(seconds)
        first, second = (each["message"] for each in self.logged)
        self.assertRegex(first, r"for 9 s.* a\(\)")
        self.assertRegex(second, r"for 6 s.* b\(\)")

    def test_handlers_that_block_without_a_pause_are_both_logged(self):
        self.on_blocked("a()")
        self.clock.rightNow += 6
        self.on_blocked("b()")
        self.clock.advance(6)
        self.assertRegex(str(self.logged), r" a\(\).* b\(\)")

    def test_a_worker_that_does_not_answer_is_a_notice_until_it_does(self):
        self.silent = ["b"]
        self.assertEqual(self.notices_after(10), ["silent"])
        self.silent = []
        self.assertEqual(self.notices_after(10), [])

    def browse(self, requests=50, paths=10, status=200):
        for number in range(requests):
            self.monitor.pattern.note_keyless(f"/{number % paths}", status)

    def test_probes_and_failed_requests_do_not_question_the_pattern(self):
        self.browse(1000, paths=9)
        self.browse(status=404)
        self.assertEqual(self.notices_after(30), [])

    def test_the_fiftieth_request_questions_the_pattern_until_the_worker_owns_a_key(self):
        self.others = ["not a report", "{}"]
        self.browse(49)
        self.assertEqual(self.notices_after(30), [])
        self.browse(1)
        self.assertEqual(self.notices_after(15), ["pattern"])
        self.begin()
        self.assertEqual(self.notices_after(10), [])

    def test_a_key_that_another_worker_reports_late_prevents_the_warning(self):
        self.browse()
        self.wait(10)
        self.others = [WorkerReport(routing=RoutingReport(0, has_had_key=True)).encode()]
        self.assertEqual((self.notices_after(30), self.logged), ([], []))

    def test_the_pattern_is_not_questioned_during_an_outage(self):
        self.is_refusing = True
        self.browse()
        self.wait(30)
        self.assertEqual(self.logged, [])

    def test_the_tenth_failure_without_a_cookie_is_a_notice_until_the_failures_stop(self):
        for status in (101, 200, 303, 401, 403, 404) * 9:
            self.monitor.cookies.note_cookieless(status)
        self.assertEqual(self.notices_after(10), [])
        self.monitor.cookies.note_cookieless(500)
        self.assertEqual(self.notices_after(10), ["cookies"])
        self.assertEqual(self.notices_after(mistakes.COOKIELESS_SECONDS), [])
