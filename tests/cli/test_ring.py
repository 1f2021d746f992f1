"""The arguments and the output of ``uring ring``."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any

from click.testing import CliRunner, Result
from twisted.trial.unittest import SynchronousTestCase

from uring.cli import ring_wait
from uring.cli.main import main
from uring.client import RingNode
from uring.client.sync import Client
from uring.core.recipes.problems import ProcessProblems, Report, ring_worker_subject
from uring.errors import Unavailable


def uring_ring(*words: str) -> Result:
    return CliRunner().invoke(main, ["-e", "127.0.0.1:1", "ring", *words])


class PlanTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.added: list[dict[str, Any]] = []

        def plan_ring(client: Client, add: Any, *changes: Any, ring: str) -> dict[str, Any]:
            self.added = list(add)
            return {}

        self.patch(Client, "plan_ring", plan_ring)

    def test_number_that_may_be_a_port_is_refused(self) -> None:
        for text in ("127.0.0.1:8181", "db1:8181:2", "localhost:80", "a.example:443", "[::1]:8181"):
            result = uring_ring("plan", "--json", "--add", text)
            self.assertEqual((result.exit_code, self.added), (2, []), text)
            self.assertIn("in brackets", result.output)

    def test_unambiguous_nodes_are_accepted(self) -> None:
        for text, node in {
            "n1": {"name": "n1"},
            "n1:3": {"name": "n1", "weight": 3},
            "a.example:3:east": {"name": "a.example", "weight": 3, "zone": "east"},
            "[n1]:8181": {"name": "n1", "weight": 8181},
            "[127.0.0.1:8181]": {"name": "127.0.0.1:8181"},
            "[[::1]:8181]": {"name": "[::1]:8181"},
            "[db1:8181]:2:east": {"name": "db1:8181", "weight": 2, "zone": "east"},
        }.items():
            uring_ring("plan", "--json", "--add", text)
            self.assertEqual(self.added, [node])


class ShowTests(SynchronousTestCase):
    def setUp(self) -> None:
        nodes = [RingNode("a", [0, 1]), RingNode("b", [2, 3])]
        workers = [
            {"node": "a", "alive": True, "vnodes": 4},
            {"node": "b", "alive": True, "vnodes": 0},
        ]
        moves = [{"vnode": vnode, "owner": "a", "target": "b"} for vnode in (2, 3)]
        self.handoffs = {"waiting": 2, "nodes": workers, "handoffs": moves}
        self.patch(Client, "ring_nodes", lambda client: nodes)
        self.patch(Client, "add_ring_node", lambda client, node, ring: nodes)
        self.patch(Client, "ring_handoffs", lambda client, count: self.handoffs)
        self.reports = SimpleNamespace(items=[])
        self.patch(Client, "page", lambda client, prefix, limit: self.reports)

    def test_pending_moves_are_reported(self) -> None:
        for words in (("show",), ("add", "b")):
            self.assertIn(
                "2 vnodes have not moved to their assigned node yet: a owns 4, b owns 0",
                uring_ring(*words, "--text").output,
            )

    def test_json_has_the_owned_vnodes_while_moves_are_pending(self) -> None:
        shown = json.loads(uring_ring("show", "--json").output)
        self.assertEqual([each["owned"] for each in shown], [4, 0])

    def test_settled_ring_shows_only_the_table(self) -> None:
        self.handoffs.update(waiting=0, handoffs=[])
        self.assertEqual(len(uring_ring("show", "--text").output.splitlines()), 3)

    def test_current_holders_are_shown(self) -> None:
        shown = json.loads(uring_ring("show", "--json").output)
        self.assertEqual([each["held"] for each in shown], [[0, 1, 2, 3], []])
        self.assertRegex(uring_ring("--text").output, r"a +2 +0-1 +0-3")

    def test_wait_names_what_is_stuck_at_its_timeout(self) -> None:
        self.handoffs["nodes"][1]["alive"] = False
        result = uring_ring("wait", "--timeout", "0")
        self.assertEqual(result.exit_code, 3)
        self.assertIn("2 from a to b: 2-3\nvnodes cannot move to b", result.output)

    def test_wait_gives_the_reason_that_a_worker_reports(self) -> None:
        subject = ring_worker_subject("mring", "a")
        report = Report(subject, "has a full disk")
        self.reports.items = [SimpleNamespace(value=ProcessProblems("p", (report,)).encode())]
        self.assertIn(f"{subject} has a full disk", uring_ring("wait", "--timeout", "0").output)

    def test_wait_survives_a_failover(self) -> None:
        replies = [self.handoffs, None, {**self.handoffs, "waiting": 0, "handoffs": []}]

        def ring_handoffs(client: Client, count: int) -> Any:
            if reply := replies.pop(0):
                return reply
            raise Unavailable("no leader")

        self.patch(Client, "ring_handoffs", ring_handoffs)
        self.patch(ring_wait, "POLL_SECONDS", 0)
        result = uring_ring("wait")
        self.assertEqual(result.exit_code, 0)
        self.assertIn("2 of 2 vnodes have moved", result.output)


class NamedRingTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.summary = {"name": "users", "size": 4, "suspended": 0, "pending": 2, "workers": []}
        self.patch(Client, "all_rings", lambda client: [self.summary])
        self.patch(Client, "ring_size", lambda client: None)

    def test_unknown_name_lists_the_rings(self) -> None:
        for command in ("show", "wait", "size"):
            result = uring_ring(command, "--ring", "user")
            self.assertEqual(result.exit_code, 1)
            self.assertIn("the cluster has: users", result.output)

    def test_older_node_lists_rings_but_needs_an_upgrade_for_progress(self) -> None:
        self.assertRegex(uring_ring("list", "--text").output, r"users +4 +0 +2 +4")
        for command in ("show", "wait"):
            self.assertIn("upgrade all nodes", uring_ring(command, "--ring", "users").output)

    def test_show_has_holders_moves_and_advice(self) -> None:
        common = {"weight": 1, "missing": 0, "target": 2, "value": ""}
        self.summary.update(
            hold=True,
            settled=False,
            stuck=[{"worker": "b", "text": "cannot receive vnodes"}],
            moves=[{"source": "a", "target": "b", "vnodes": 2, "ranges": [[2, 3]]}],
            workers=[
                {"name": "a", "alive": True, "vnodes": 4, "ranges": [[0, 3]], **common},
                {"name": "b", "alive": False, "vnodes": 0, "ranges": [], **common},
            ],
        )
        output = uring_ring("show", "--ring", "users", "--text").output
        self.assertRegex(output, r"a +sending +1 +4 +2 +- +0-3\nb +down")
        self.assertIn("2 from a to b: 2-3", output)
        self.assertIn("--ring users b", output)
