"""The WebSocket protocol Work, for sets of items."""

import msgspec
from twisted.logger import capturedLogs

from tests.selection import slow
from tests.server.api.work_support import JOIN, WorkTestCase
from uring.core.keyspace.commands import Compact
from uring.core.recipes.assignments import AssignmentKeys, Failure
from uring.core.recipes.items import add_item, remove_item
from uring.core.recipes.partitions import partition_number
from uring.request_handlers.recipe_transactions import as_command
from uring.request_handlers.websocket.work import items

KEYS = AssignmentKeys("bots")


class ItemTestCase(WorkTestCase):
    place = {"assignments": "bots"}
    set_name = KEYS.partitions

    def add(self, *names, data=None):
        for name in names:
            self.engine.submit([as_command(add_item(KEYS, name, data))], list)

    def remove(self, name):
        self.engine.submit([as_command(remove_item(KEYS, name))], list)

    def items(self, worker, kind):
        self.engine.clock.advance(0)
        return [item for each in worker.notices(kind) for item in each["items"]]


class ItemTests(ItemTestCase):
    def test_each_start_is_followed_by_the_items_of_its_partition(self):
        self.add(*"abcdefgh", data={"plan": 1})
        worker = self.join(1, count=3)
        pages = worker.notices("Items")
        self.assertEqual(
            [(it["partition"], it["last"]) for it in pages], [(n, True) for n in range(4)]
        )
        found = {it["name"]: page["partition"] for page in pages for it in page["items"]}
        self.assertEqual(found, {name: partition_number(name, 4) for name in "abcdefgh"})
        item = pages[found["a"]]["items"][0]
        token = worker.notices("Start")[0]["token"]
        self.assertEqual(
            (item["data"], item["token"], worker.save(item)), ({"plan": 1}, token, True)
        )

    def test_after_an_odd_resize_each_item_still_arrives_once(self):
        self.add(*"abcdefgh")
        self.ask("Put", key=f"partitions/{KEYS.partitions}/count", store="6")
        self.assertEqual(
            sorted(it["name"] for it in self.items(self.join(1), "Items")), [*"abcdefgh"]
        )

    def test_a_changed_item_gets_a_higher_token_and_fences_its_earlier_work(self):
        worker = self.join(1)
        self.add("a", data=1)
        (first,) = self.items(worker, "ItemChanges")
        self.add("a", data=2)
        (second,) = self.items(worker, "ItemChanges")
        self.assertGreater(second["token"], first["token"])
        self.assertEqual(
            (second["data"], worker.save(first), worker.save(second)), (2, False, True)
        )
        self.remove("a")
        self.engine.clock.advance(0)
        self.assertEqual([each["removed"] for each in worker.notices("ItemChanges")], [["a"]])

    def test_an_item_is_not_sent_if_its_partition_has_another_owner_by_then(self):
        worker = self.join(1, count=1)
        (start,) = worker.notices("Start")
        membership = worker.session.subscriptions.by_rid[JOIN]
        self.patch(type(membership), "on_events", lambda *arguments: None)  # a lagging watch
        self.ask("Delete", key=start["compare"][0]["key"])
        self.add("a")
        self.assertEqual(self.items(worker, "ItemChanges"), [])

    def test_a_partition_that_is_stopped_before_its_first_page_is_not_watched(self):
        self.add("a")
        worker = self.join(1, count=1)
        watches = self.engine.hub.count(b"k")
        resumed = self.connect(1)
        resumed.join(token=worker.joined["token"])
        self.engine.holding = True
        self.engine.clock.advance(0)
        self.engine.holding = False
        resumed.send("Cancel", rid=JOIN)
        self.engine.release()
        self.assertEqual((self.engine.hub.count(b"k"), resumed.notices("Items")), (watches, []))

    def test_no_item_follows_a_stop(self):
        worker = self.join(1, count=1)
        self.add("a")
        worker.ask("Leave", join=JOIN)
        self.assertEqual(self.items(worker, "ItemChanges"), [])

    @slow
    def test_pages_and_changes_stay_below_the_backlog(self):
        names = [f"{'\1' * 200}{number}" for number in range(300)]
        self.add(*names, data="x" * 500)
        worker = self.join(1, count=1, limits={"backlog_bytes": 100_000})
        self.add(*names, data="y" * 500)
        self.pass_time()
        self.assertLess(max(len(msgspec.json.encode(each)) for each in worker.sent), 100_000)
        pages = [each["Items"]["last"] for each in worker.sent if "Items" in each]
        self.assertEqual(pages, [False] * (len(pages) - 1) + [True])
        for kind in ("Items", "ItemChanges"):
            self.assertCountEqual([it["name"] for it in self.items(worker, kind)], names)

    def test_a_message_exceeds_32_kib_only_for_one_larger_item(self):
        names = [f"{'\1' * 1000}{number}" for number in range(20)]
        self.add(*names)
        self.add(names[0], data="x" * (65536 - 2))
        worker = self.join(1, count=1)
        self.add(*names, data="y" * 5000)
        self.pass_time()
        for name in names:
            self.remove(name)
        self.pass_time()
        (large,) = [it for it in worker.sent if len(msgspec.json.encode(it)) > 32 << 10]
        self.assertEqual([each["name"] for each in large["Items"]["items"]], names[:1])
        self.assertLess(len(msgspec.json.encode(large)), 128 << 10)
        self.assertEqual([each["last"] for each in worker.notices("Items")].count(True), 1)

    def stalled_worker(self, **limits):
        worker = self.join(1, count=1, limits=limits)
        worker.take()
        worker.room = 0
        return worker

    def read_on(self, worker):
        worker.room = 1000
        worker.session.resume()
        self.pass_time()

    def test_a_worker_that_has_fallen_behind_gets_only_the_differences_without_the_history(self):
        self.patch(items, "CHANGED_MIN", 8)
        self.add("kept", "removed", "returns", "changed")
        worker = self.stalled_worker()
        names = [str(number) for number in range(20)]
        self.add("changed", data=2)
        self.remove("returns")
        for data in (1, 2):
            self.add(*names, data=data)
            self.pass_time()
        self.remove("removed")
        self.add("returns", data=2)
        (feed,) = worker.session.subscriptions.by_rid[JOIN]._items._feeds.values()
        self.assertEqual((worker.take(), feed._changed), ([], {}))
        self.engine.submit([Compact(self.engine.position().revision)], list)
        self.read_on(worker)
        changes = worker.notices("ItemChanges")
        found = [(it["name"], it["data"]) for each in changes for it in each["items"]]
        self.assertCountEqual(found, [(name, 2) for name in (*names, "changed", "returns")])
        self.assertEqual([it for each in changes for it in each["removed"]], ["removed"])
        self.assertEqual(worker.take(), [])

    def test_a_change_behind_a_running_scan_is_not_lost(self):
        self.patch(items, "CHANGED_MIN", 8)
        worker = self.stalled_worker(backlog_bytes=32_000)
        names = [str(number) for number in range(20)]
        self.add(*names, data=1)
        worker.room = 2
        worker.session.resume()
        first, second, *_ = (each["name"] for each in self.items(worker, "ItemChanges"))
        self.add(first, data=2)
        self.remove(second)
        self.read_on(worker)
        changes = worker.notices("ItemChanges")
        self.assertIn((first, 2), [(it["name"], it["data"]) for c in changes for it in c["items"]])
        self.assertEqual([it for each in changes for it in each["removed"]], [second])

    def test_a_worker_with_too_many_unread_removals_is_told_to_resume(self):
        names = [str(number) for number in range(40)]
        self.add("kept", *names)
        worker = self.stalled_worker(backlog_bytes=3000)
        for name in names:
            self.remove(name)
        self.assertEqual([each["code"] for each in worker.notices("Ended")], [503])
        self.assertEqual([it["name"] for it in self.items(self.resume(worker), "Items")], ["kept"])

    def test_the_numbers_of_items_are_reported_as_loads(self):
        self.add(*"abcdef")
        worker = self.join(1, count=2)
        self.pass_time(2)
        self.add("g", "h")
        self.add("a", data=1)
        self.remove("b")
        self.pass_time(2)
        numbers = [partition_number(name, 2) for name in "acdefgh"]
        loads = {str(each): numbers.count(each) for each in range(2)}
        self.assertEqual(self.report(1)["loads"], loads)
        key = f"partitions/{self.set_name}/reports/1"
        before = self.ask("Look", key=key)
        self.resume(worker)
        self.pass_time(2)
        self.assertEqual(self.ask("Look", key=key), before)

    def test_a_python_workers_errors_are_cleared(self):
        self.add("a")
        self.ask("Put", key=KEYS.error("a"), store='{"error":"OSError"}')
        self.join(1)
        self.assertEqual(self.ask("Get", key=KEYS.error("a"))[0], 404)

    def test_an_invalid_item_is_logged_and_a_stray_key_is_ignored(self):
        self.add("good")
        self.ask("Put", key=KEYS.item("bad"), store="[")
        self.ask("Put", key=KEYS.items + "stray", store='{"data":1}')
        with capturedLogs() as events:
            worker = self.join(1, count=1)
        self.assertEqual([each["name"] for each in self.items(worker, "Items")], ["good"])
        self.assertEqual([each["key"] for each in events if "key" in each], [KEYS.item("bad")])

    def test_a_closed_connection_leaves_no_watch_and_no_timer(self):
        watches, timers = self.engine.hub.count(b"k"), len(self.engine.clock.getDelayedCalls())
        worker = self.join(1)
        self.add("a")
        worker.session.close()
        self.assertEqual(len(self.engine.clock.getDelayedCalls()), timers)
        self.assertEqual(self.engine.hub.count(b"k"), watches)


class FailedTests(ItemTestCase):
    def setUp(self):
        super().setUp()
        self.add("a")
        self.worker = self.join(1)
        (self.item,) = self.items(self.worker, "Items")

    def report_error(self, error, item=None, worker=None):
        item = item or self.item
        fields = {"item": item["name"], "token": item["token"], "error": error}
        return (worker or self.worker).ask("Failed", join=JOIN, **fields)[0]

    def error(self):
        code, text = self.ask("Get", key=KEYS.error("a"))
        return Failure.decode(text).error if code == 200 else None

    def test_an_error_is_stored_in_a_python_workers_form_and_can_be_cleared(self):
        self.assertEqual(self.report_error("no\0" + "x" * 1000), 200)
        self.assertEqual(self.error(), "no?" + "x" * 497)
        self.assertEqual((self.report_error(None), self.error()), (200, None))

    def test_only_the_current_token_of_an_item_counts(self):
        self.add("a", data=1)
        (changed,) = self.items(self.worker, "ItemChanges")
        self.assertEqual((self.report_error("old"), self.error()), (409, None))
        self.assertEqual(self.report_error("new", changed), 200)
        self.assertEqual((self.report_error(None), self.error()), (409, "new"))
        self.remove("a")
        codes = [self.report_error("gone", each) for each in (self.item, changed)]
        self.assertEqual((codes, self.error()), ([409, 409], None))

    def test_a_delayed_error_of_an_earlier_owner_is_not_stored(self):
        self.engine.holding = True
        self.worker.send("Failed", join=JOIN, item="a", token=self.item["token"], error="late")
        self.engine.holding = False
        self.ask("Delete", key=self.item["compare"][0]["key"])
        self.pass_time()
        self.engine.release()
        self.assertEqual([each["code"] for each in self.worker.take() if "code" in each], [409])
        self.assertEqual((self.report_error("later"), self.error()), (409, None))

    def test_an_error_outlasts_a_resume_but_not_its_owner(self):
        self.report_error("OSError")
        self.resume(self.worker)
        self.pass_time()
        self.assertEqual(self.error(), "OSError")
        self.ask("Revoke", lease=1)
        self.join(2)
        self.pass_time(15)
        self.assertIsNone(self.error())

    def test_either_an_item_or_a_partition_is_needed(self):
        for subject in ({}, {"item": "a", "partition": 0}):
            reply = self.worker.ask("Failed", join=JOIN, token=9, error="E", **subject)
            self.assertEqual(reply, (400, "bad_request"))
