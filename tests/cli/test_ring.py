"""The arguments and the output of ``uring ring``."""

from __future__ import annotations

import json
from typing import Any

from click.testing import CliRunner, Result
from twisted.trial.unittest import SynchronousTestCase

from uring.cli.main import main
from uring.client import RingNode
from uring.client.sync import Client


def uring_ring(*words: str) -> Result:
    return CliRunner().invoke(main, ["-e", "127.0.0.1:1", "ring", *words])


class PlanTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.added: list[dict[str, Any]] = []

        def plan_ring(client: Client, add: Any, *changes: Any) -> dict[str, Any]:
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
        self.handoffs = {"waiting": 2, "nodes": workers}
        self.patch(Client, "ring_nodes", lambda client: nodes)
        self.patch(Client, "add_ring_node", lambda client, node: nodes)
        self.patch(Client, "ring_handoffs", lambda client: self.handoffs)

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
        self.handoffs["waiting"] = 0
        self.assertEqual(len(uring_ring("show", "--text").output.splitlines()), 3)
