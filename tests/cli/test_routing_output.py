"""The reports of a router's workers, in ``routers show``, ``ring show`` and the doctor."""

import json
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.client.named_rings.empty_storage import EmptyStorage
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.router_keys import BLOCKED, COOKIES, router_keys, routing_report
from tests.support.waiting import WAIT_SECONDS
from uring.cli import node_probe
from uring.cli.main import main
from uring.client.internal import ring_state_of
from uring.client.sync import Client
from uring.core.recipes.routers import (
    TROUBLESHOOTING,
    report_key,
    reports_prefix,
    ring_reports_prefix,
)
from uring.errors import Overloaded
from uring.testing import fresh_node

ROUTER = "routers", "show", "chats"
RING = "ring", "show", "--ring", "users"
REPORT = routing_report(
    requests={"local": 10, "forwarded": 20, "unavailable": 3},
    interrupted=4,
    lost_sessions=5,
    stall=6.5,
    busiest=(("<b>\x1b[2J\n", 30),),
    slowest=(("room", 2.5),),
    notices=(COOKIES, BLOCKED),
)


class ShowTests:
    def start(self, address):
        self.address = address
        self.client = self.enterContext(Client(address))
        for number, report in enumerate((REPORT, REPORT, None)):
            lease = self.client.grant(600)
            values = router_keys("chats", lease, str(number), process=f"web:{number}")
            if report:
                values[report_key(reports_prefix("chats"), lease)] = report
            for key, value in values.items():
                self.client.put(key, value, lease=lease)
        ring = self.client.ring("users")
        ring.create(2)
        self.enterContext(ring.join(EmptyStorage(), worker="a", directory=Path(self.mktemp())))
        self.assertTrue(ring.wait(WAIT_SECONDS))
        lease = ring_state_of(ring).processes["a"].lease
        self.ring_report = report_key(ring_reports_prefix("users"), lease)
        self.client.put(self.ring_report, REPORT, lease=lease)

    def uring(self, *words):
        result = CliRunner().invoke(main, ["-e", self.address, *words], catch_exceptions=False)
        self.assertEqual(result.exit_code, 0, result.output)
        return result.stdout

    def json(self, *words):
        return json.loads(self.uring("--json", *words))

    def test_a_router_and_a_ring_show_their_counts_keys_and_notices(self):
        router = self.uring("--text", *ROUTER)
        for text in (router, self.uring("--text", *RING)):
            self.assertRegex(text, r"(?s) 33 +10 +20 +0 +0 +3 +0\n.* 4 +5 +6.5 s +0 s ago\n")
            for part in (r"'<b>\x1b[2J\n'", "2.500 s  'room'", COOKIES.text, TROUBLESHOOTING):
                self.assertIn(part, text)
        self.assertRegex(router, r"(?s)total of these +66 .*web:2: unknown.* 60  '<b>")
        self.assertEqual([each["keys"] for each in self.json(*ROUTER)["workers"]], [1, 1, 1])
        self.assertRegex(self.uring("--text", "routers"), r"chats +3 +3 +0")
        self.client.delete(self.ring_report)
        self.assertRegex(self.uring("--text", *RING), r"are in place\n$")


@slow
class EtcdTests(ShowTests, SynchronousTestCase):
    def setUp(self):
        self.start(f"etcd://{shared_etcd().endpoint}/routing-output")


@slow
class NodeTests(ShowTests, SynchronousTestCase):
    def setUp(self):
        self.start(self.enterContext(fresh_node()).endpoint)

    def test_the_doctor_stays_healthy_with_a_notice_for_each_router_and_kind(self):
        found = self.json("doctor")
        subjects = [
            f"{subject} ({kind})"
            for subject in ("ring 'users'", "router 'chats'")
            for kind in ("blocked", "cookies")
        ]
        self.assertEqual([each["subject"] for each in found["notices"][1:]], subjects)
        self.assertIn("makes no backups", found["notices"][0]["text"])
        self.assertNotIn("room", str(found))

    def test_the_doctor_stays_healthy_but_says_so_if_it_cannot_read_the_routers(self):
        async def fail(context):
            raise Overloaded("too busy")

        self.patch(node_probe, "list_routers", fail)
        self.assertEqual(self.json("doctor")["notices"][-1]["evidence"], ["too busy"])
