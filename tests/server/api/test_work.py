"""The WebSocket protocol Work, for partitions."""

from functools import partial
from types import SimpleNamespace

from msgspec.structs import replace

from tests.server.api.work_support import JOIN, Worker, WorkTestCase
from uring.core.auth.tokens import Token
from uring.core.diagnosis.partitions_and_rings import check_partitions
from uring.core.engine.requests import write
from uring.core.partitions import operator_actions, views
from uring.errors import NoLeader, Unavailable
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.websocket.work import worker_keys


class JoinTests(WorkTestCase):
    def test_the_only_worker_starts_every_partition_and_can_save_checkpoints(self):
        worker = self.join(1, worker="web", weight=3, zone="a", value="v", host="h", pid=7)
        starts = worker.notices("Start")
        self.assertEqual(
            [(it["partition"], it["count"]) for it in starts], [(n, 4) for n in range(4)]
        )
        self.assertTrue(all(map(worker.save, starts)))
        about = self.stored().workers[1]
        shown = about.name, about.weight, about.zone, about.value, about.host, about.pid
        self.assertEqual(shown, ("web", 3, "a", "v", "h", 7))
        self.pass_time(1)
        self.assertEqual(self.report(1), {"seen": starts[0]["token"], "failing": []})
        self.assertEqual(worker.session.in_flight, 0)

    def test_a_set_accepts_a_count_from_which_it_could_have_been_resized(self):
        self.join(1)
        self.assertEqual(self.join(2, count=2).joined["count"], 4)
        self.assertEqual(self.join(3, count=None).joined["count"], 4)

    def test_any_other_count_is_refused(self):
        self.join(1)
        worker = self.connect(2)
        for count in (3, 8):
            self.assertEqual(self.assert_unchanged(partial(worker.join, ttl=5, count=count)), 400)
        self.assertIn("uring partitions resize jobs 8", worker.error["detail"])

    def read_stale_count(self, change):
        """Let stale reads return ``change(items)``, as on a node that lags."""
        read = worker_keys.read

        async def lagging(engine, query, stale=False):
            (found,) = await read(engine, query, stale=stale)
            return [replace(found, items=change(found.items)) if stale else found]

        self.patch(worker_keys, "read", lagging)

    def test_a_node_that_has_not_seen_the_set_yet_still_checks_the_count(self):
        self.join(1)
        self.read_stale_count(lambda items: [])
        self.assertEqual(self.connect(2).join(ttl=5, count=8), 400)
        self.assertEqual(self.connect(3).join(ttl=5, count=4), 200)
        self.assertEqual(list(self.stored().workers), [1, 3])

    def test_a_node_that_has_not_seen_a_resize_yet_accepts_the_new_count(self):
        self.join(1)
        self.read_stale_count(lambda items: [SimpleNamespace(value=b"2")])
        self.assertEqual(self.connect(2).join(ttl=5, count=4), 200)

    def test_a_new_set_needs_a_count(self):
        worker = self.connect(1)
        self.assertEqual(self.assert_unchanged(lambda: worker.join(ttl=5)), 400)
        self.assertIn("add a count", worker.error["detail"])
        self.assertEqual(self.ask("Lease", lease=1)[0], 404)

    def test_a_new_lease_needs_a_ttl(self):
        worker = self.connect(1)
        self.assertEqual(worker.join(count=4), 404)
        self.assertIn("add a ttl", worker.error["detail"])

    def test_an_existing_lease_must_not_be_shorter_than_the_worker_believes(self):
        self.ask("Grant", id=1, ttl=3)
        self.assertEqual(self.connect(1).join(ttl=60, count=4), 409)
        self.assertEqual(self.stored().workers, {})
        self.assertEqual(self.connect(1).join(ttl=3), 200)
        self.assertEqual(self.connect(1).join(ttl=60), 409)
        self.assertEqual(list(self.stored().workers), [1])

    def test_a_repeated_join_gets_the_same_worker(self):
        first = self.join(1, worker="web")
        again = self.connect(1)
        self.assert_unchanged(lambda: again.join(ttl=60, count=4, worker="web"))
        self.assertEqual(again.joined["token"], first.joined["token"])
        self.assertEqual(again.notices("Start"), first.notices("Start"))

    def test_another_process_cannot_join_with_the_same_lease(self):
        self.join(1, pid=7)
        self.assertEqual(self.connect(1).join(ttl=60, count=4, pid=8), 409)

    def test_a_connection_follows_a_worker_only_once(self):
        worker = self.join(1)
        self.assertEqual(worker.ask("Join", lease=1, token=2, **self.place), (409, "conflict"))
        self.assertEqual(worker.ask("Join", rid=JOIN, lease=2, **self.place)[0], 400)

    def test_a_late_join_does_not_revive_a_revoked_lease(self):
        self.join(1)
        self.ask("Revoke", lease=1)
        self.assertEqual(self.connect(1).join(ttl=60, count=4), 404)
        self.assertEqual(self.stored().workers, {})

    def test_invalid_options_are_refused_before_anything_is_stored(self):
        for fields in (
            {},
            {"partitions": "a", "assignments": "a"},
            {"partitions": "a/b"},
            {"assignments": ""},
            {"assignments": "a", "count": 5000},
            {"partitions": "a", "weight": 0},
            {"partitions": "a", "worker": "a\n"},
            {"partitions": "a", "token": 2},
        ):
            worker = Worker(self.engine, 1, {"count": 4} | fields)
            self.assertEqual(self.assert_unchanged(lambda it=worker: it.join(ttl=5)), 400, fields)
            self.assertEqual(worker.session.in_flight, 0)
        self.assertEqual(self.ask("Lease", lease=1)[0], 404)

    def test_a_token_needs_to_write_all_keys_of_the_set(self):
        self.patch(Guard, "check_token", lambda guard: None)
        owner = self.join(1)
        for role, prefixes, place, code in (
            ("read", (), {"partitions": "jobs", "token": owner.joined["token"]}, 403),
            ("write", ("partitions/jobs/workers/",), {"partitions": "jobs", "ttl": 5}, 403),
            ("write", ("partitions/",), {"assignments": "bots", "ttl": 5}, 403),
            ("write", ("partitions/jobs/",), {"partitions": "jobs", "ttl": 5}, 200),
        ):
            worker = Worker(self.engine, 1, place)
            worker.session.subscriptions.engine = Guard(
                self.engine, Token("1", b"", role, prefixes)
            )
            self.assertEqual(worker.join(), code, (role, prefixes))
        self.assertEqual(self.ask("List", prefix="partitions/assignments")[1]["items"], [])


class MoveTests(WorkTestCase):
    def setUp(self):
        super().setUp()
        self.first = self.join(1)
        self.starts = self.first.notices("Start")
        self.second = self.join(2)
        self.stops = self.first.notices("Stop")

    def test_a_partition_moves_only_after_its_confirmation(self):
        stop = self.stops[0]
        start = self.starts[stop["partition"]]
        self.pass_time(5)
        self.assertEqual((len(self.stops), self.second.take()), (2, []))
        self.assertTrue(self.first.save(start))
        self.assertEqual(self.first.confirm(stop), (200, {"released": True}))
        (moved,) = self.second.notices("Start")
        self.assertEqual(moved["partition"], stop["partition"])
        self.assertGreater(moved["token"], stop["token"])
        self.assertEqual((self.first.save(start), self.first.take()), (False, []))

    def test_a_wrong_confirmation_changes_nothing(self):
        stop = self.stops[0]
        running = next(it for it in self.starts if it["partition"] < stop["partition"])
        for wrong in ({**stop, "token": stop["token"] - 1}, {**stop, "partition": 9}, running):
            answer = self.assert_unchanged(lambda it=wrong: self.first.confirm(it))
            self.assertEqual(answer, (409, "conflict"))
        self.assertEqual(self.assert_unchanged(lambda: self.second.confirm(stop))[0], 409)
        self.assertEqual(self.connect(1).confirm(stop), (404, "not_found"))

    def test_a_late_confirmation_does_not_release_a_later_ownership(self):
        stop = self.stops[0]
        late = self.resume(self.first)
        self.engine.holding = True
        late.send("Stopped", join=JOIN, partition=stop["partition"], token=stop["token"])
        self.engine.holding = False
        self.first.confirm(stop)
        self.ask("Revoke", lease=2)
        self.pass_time(15)
        self.assertIn(stop["partition"], self.first.numbers("Start"))
        self.assert_unchanged(self.engine.release)
        self.assertEqual([each["code"] for each in late.sent if "code" in each], [409])

    def test_a_resume_repeats_each_order_and_releases_nothing(self):
        self.first.session.close()
        resumed = self.resume(self.first)
        self.pass_time(3)
        self.assertEqual(
            resumed.joined["partitions"], {str(n): self.starts[n]["token"] for n in range(4)}
        )
        self.assertEqual((resumed.notices("Stop"), resumed.numbers("Start")), (self.stops, [0, 1]))
        self.assertEqual(self.second.take(), [])

    def test_a_resume_needs_the_workers_own_token(self):
        self.assertEqual(self.connect(1).join(token=self.second.joined["token"]), 404)
        self.assertEqual(self.assert_unchanged(lambda: self.connect(3).join(token=2)), 404)

    def test_a_resume_waits_until_the_node_has_caught_up(self):
        asked = []
        self.patch(
            type(self.engine), "query", lambda _, queries, done, stale, *rest: asked.append(stale)
        )
        worker = self.connect(1)
        worker.send("Join", rid=JOIN, lease=1, token=self.first.joined["token"], **self.place)
        self.assertEqual((asked, worker.take()), ([False], []))
        self.assertEqual(worker.confirm(self.stops[0]), (503, "unavailable"))
        self.assertEqual(worker.ask("Leave", join=JOIN), (503, "unavailable"))

    def test_a_failed_release_can_be_confirmed_again(self):
        self.engine.error = NoLeader("none")
        self.assertEqual(self.first.confirm(self.stops[0]), (503, "no_leader"))
        self.engine.error = None
        self.assertEqual(self.first.confirm(self.stops[0])[0], 200)

    def test_the_end_of_the_lease_is_the_last_message(self):
        self.ask("Revoke", lease=1)
        self.pass_time(15)
        self.assertEqual([name for each in self.first.take() for name in each], ["Lost"])
        self.assertEqual(self.second.numbers("Start"), [0, 1, 2, 3])

    def test_a_deleted_ownership_is_stopped(self):
        self.ask("Delete", key=self.starts[0]["compare"][0]["key"])
        self.assertEqual(self.first.notices("Stop"), [{**self.stops[0], "partition": 0}])

    def test_an_ownership_from_before_the_join_is_not_started(self):
        key = "partitions/other/owners/7/0"
        self.ask("Put", key=key, store='{"count":1}')
        worker = Worker(self.engine, 7, {"partitions": "other"})
        worker.join(ttl=5, count=1, drained=True)
        self.ask("Put", key=key, store='{"count":1,"assigned_at":1}')
        self.pass_time()
        self.assertEqual((worker.joined["partitions"], worker.take()), ({}, []))

    def test_a_node_that_cannot_watch_says_so_and_releases_nothing(self):
        self.engine.hub.end(Unavailable("no leader"))
        self.assertEqual([each["code"] for each in self.first.notices("Ended")], [503])
        self.pass_time(3)
        self.assertEqual(self.stored().served()[1], [0, 1, 2, 3])

    def test_a_drain_is_announced(self):
        self.successResultOf(write(self.engine, operator_actions.drain(self.stored(), "1")))
        self.assertEqual(self.first.notices("Drained"), [{"rid": JOIN, "drained": True}])
        self.assertEqual(self.first.numbers("Stop"), [0, 1])
        self.assertTrue(self.resume(self.first).joined["drained"])


class LeaveTests(WorkTestCase):
    def stop(self, worker, **fields):
        self.assertEqual(worker.ask("Leave", join=JOIN, **fields), (200, None))
        return [worker.confirm(each)[1]["released"] for each in worker.notices("Stop")]

    def test_the_last_worker_can_leave_without_counting_as_a_crash(self):
        self.assertEqual(self.stop(self.join(1)), [True] * 4)
        self.ask("Revoke", lease=1)
        self.pass_time()
        self.assertEqual(self.engine.measures.partition_crashes["jobs"], 0)

    def test_a_resume_after_leave_starts_nothing(self):
        worker = self.join(1, worker="web")
        worker.ask("Leave", join=JOIN)
        resumed = self.resume(worker)
        self.assertEqual((resumed.numbers("Stop"), resumed.take()), ([0, 1, 2, 3], []))

    def test_a_named_workers_partitions_wait_for_its_restart(self):
        worker, other = self.join(1, worker="web"), self.join(2)
        for each in worker.notices("Stop"):
            worker.confirm(each)
        other.take()
        self.assertEqual(self.stop(worker), [False, False])
        self.ask("Revoke", lease=1)
        self.pass_time(3)
        self.assertEqual(self.join(30, worker="web").numbers("Start"), [0, 1])
        self.assertEqual(other.take(), [])

    def test_a_second_leave_without_grace_hands_reserved_partitions_over(self):
        worker = self.join(1, worker="web")
        self.assertEqual(self.stop(worker) + self.stop(worker, grace=0), [False] * 4 + [True] * 4)

    def test_reserved_partitions_are_handed_over_after_the_grace(self):
        worker = self.join(1, worker="web")
        self.assertEqual(self.stop(worker, grace=5), [False] * 4)
        self.end_grace()
        confirmed = [worker.confirm(each)[1]["released"] for each in worker.notices("Stop")[1:]]
        self.assertEqual((confirmed, self.stored().served()[1]), ([True] * 3, [0]))

    def end_grace(self):
        self.ask("Revoke", lease=self.ask("Look", key="partitions/jobs/stopped/web")[1]["lease"])
        self.pass_time()

    def test_a_resume_neither_extends_the_grace_nor_misses_its_end(self):
        worker = self.join(1, worker="web")
        self.stop(worker, grace=5)
        worker.session.close()
        worker = self.resume(worker)
        self.assertEqual(self.assert_unchanged(lambda: self.stop(worker, grace=5)), [False] * 4)
        worker.session.close()
        self.end_grace()
        worker = self.resume(worker)
        self.assertEqual(worker.confirm(worker.notices("Stop")[-1]), (200, {"released": True}))
        worker.ask("Leave", join=JOIN, grace=5)
        self.assertEqual(self.stored().stopped, {})

    def test_leave_after_the_end_of_the_lease_creates_nothing(self):
        worker = self.join(1)
        self.engine.holding = True
        self.peer.send("Revoke", lease=1)
        worker.send("Leave", join=JOIN)
        self.engine.holding = False
        self.engine.release()
        self.assertEqual([each["code"] for each in worker.sent if "code" in each], [404])


class SlowWorkerTests(WorkTestCase):
    def findings(self):
        found = check_partitions(views.view(self.stored(), self.engine.clock.seconds()))
        return " ".join(f"{each.text} {each.evidence}" for each in found)

    def test_a_worker_that_does_not_read_gets_only_the_latest_orders(self):
        worker = self.connect(1)
        worker.join(ttl=60, count=64)
        worker.room = 2
        self.pass_time(13)
        self.assertEqual(worker.numbers("Start"), [0, 1])
        self.assertIn("does not read", self.findings())
        self.join(2)
        worker.room = 1000
        worker.session.resume()
        self.assertEqual((len(worker.notices("Start")), len(worker.notices("Stop"))), (30, 32))
        self.pass_time(2)
        self.assertEqual(self.findings(), "")

    def test_the_doctor_reports_a_disconnected_worker_until_it_resumes(self):
        worker = self.join(1)
        worker.session.close()
        self.pass_time(9)
        self.assertEqual(self.findings(), "")
        self.pass_time(2)
        self.assertIn("is disconnected", self.findings())
        self.resume(worker)
        self.pass_time(2)
        self.assertEqual(self.findings(), "")

    def test_the_doctor_reports_a_worker_whose_connections_keep_closing(self):
        worker = self.join(1)
        for _ in range(8):
            worker.session.close()
            worker = self.resume(worker)
            self.pass_time(1.5)
        worker.session.close()
        self.assertIn("keeps reconnecting", self.findings())
        worker = self.resume(worker)
        self.pass_time(11)
        worker.session.close()
        self.assertEqual(self.findings(), "")

    def report_error(self, worker, start, error):
        fields = {"partition": start["partition"], "token": start["token"], "error": error}
        code, _ = worker.ask("Failed", join=JOIN, **fields)
        self.pass_time(2)
        return code

    def test_the_doctor_shows_a_partitions_error_until_it_is_cleared(self):
        worker = self.join(1)
        start = worker.notices("Start")[2]
        self.assertEqual(self.report_error(worker, {**start, "token": 1}, "old"), 409)
        self.assertEqual(self.report_error(worker, start, "no database"), 200)
        self.assertEqual(self.report(1)["failing"], [2])
        worker.session.close()
        worker = self.resume(worker)
        self.pass_time(2)
        self.assertRegex(self.findings(), "fails on them repeatedly.*no database")
        self.report_error(worker, start, None)
        self.assertEqual(self.findings(), "")

    def test_a_partitions_error_ends_with_its_ownership(self):
        worker = self.join(1, count=1)
        (start,) = worker.notices("Start")
        self.report_error(worker, start, "no database")
        self.ask("Delete", key=start["compare"][0]["key"])
        self.pass_time(3)
        self.assertEqual((len(worker.notices("Start")), self.findings()), (1, ""))

    def test_a_partition_set_has_no_items_that_could_fail(self):
        worker = self.join(1, count=1)
        token = worker.notices("Start")[0]["token"]
        self.assertEqual(worker.ask("Failed", join=JOIN, item="a", token=token, error="E")[0], 400)

    def test_the_late_end_of_an_earlier_connection_is_not_reported(self):
        worker = self.join(1)
        self.resume(worker)
        self.pass_time(2)
        worker.session.close()
        self.pass_time(12)
        self.assertEqual(self.findings(), "")

    def test_the_doctor_reports_a_worker_that_does_not_confirm(self):
        self.join(1)
        self.join(2)
        self.pass_time(11)
        self.assertIn("1 was told to stop", self.findings())

    def test_a_refused_report_is_stored_later(self):
        worker = self.join(1)
        self.engine.error = NoLeader("none")
        self.pass_time(2)
        self.engine.error = None
        self.pass_time(2)
        self.assertEqual(self.report(1)["seen"], worker.notices("Start")[0]["token"])

    def test_a_closed_connection_leaves_no_watch_and_no_timer(self):
        watches, timers = self.engine.hub.count(b"k"), len(self.engine.clock.getDelayedCalls())
        self.join(1).session.close()
        self.assertEqual(self.engine.hub.count(b"k"), watches)
        self.assertEqual(len(self.engine.clock.getDelayedCalls()), timers)

    def test_a_join_whose_connection_closes_before_the_reply_leaves_no_watch(self):
        watches, worker = self.engine.hub.count(b"k"), self.connect(1)
        self.engine.holding = True
        worker.send("Join", lease=1, ttl=5, count=4, **self.place)
        worker.session.close()
        self.engine.holding = False
        self.engine.release()
        self.assertEqual((self.engine.hub.count(b"k"), worker.take()), (watches, []))
