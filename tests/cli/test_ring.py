"""The arguments and the output of ``uring ring``."""

import json
from types import SimpleNamespace
from typing import Any

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.ring_support import Terminal, summary_with, uring_ring
from tests.client.named_rings.empty_storage import EmptyStorage
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.cli import exit_codes
from uring.cli.commands import ring_recovery
from uring.cli.main import main
from uring.cli.rings import waiting as ring_wait
from uring.client import RingNode
from uring.client.base import BaseClient
from uring.client.sync import Client, Ring
from uring.core.recipes.problems import ProblemReport, ProcessProblems, ring_worker_subject
from uring.core.recipes.rings.fields import ID_BYTES
from uring.errors import Unavailable
from uring.testing import fresh_node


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
        report = ProblemReport(subject, "has a full disk")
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
        self.summary = summary_with(pending=2)
        self.patch(Client, "all_rings", lambda client: [self.summary])
        self.patch(Client, "ring_size", lambda client: None)

    def test_unknown_name_lists_the_rings(self) -> None:
        for command in ("show", "wait", "size"):
            result = uring_ring(command, "--ring", "user")
            self.assertEqual(result.exit_code, 1)
            self.assertIn("the cluster has: users", result.output)

    def test_show_has_holders_moves_and_advice(self) -> None:
        common = self.summary["workers"][0] | {"target": 2}
        self.summary.update(
            hold=True,
            settled=False,
            stuck=[{"worker": "b", "text": "cannot receive vnodes"}],
            moves=[{"source": "a", "target": "b", "vnodes": 2, "ranges": [[2, 3]]}],
            workers=[
                {**common, "name": "a", "alive": True, "vnodes": 4, "ranges": [[0, 3]]},
                {**common, "name": "b", "alive": False, "vnodes": 0, "ranges": []},
            ],
        )
        output = uring_ring("show", "--ring", "users", "--text").output
        self.assertRegex(output, r"a +sending +1 +4 +2 +- +0-3\nb +down")
        self.assertIn("2 from a to b: 2-3", output)
        self.assertIn("--ring users b", output)

    def test_missing_ring_warns_that_the_cluster_may_have_lost_it(self) -> None:
        self.patch(Client, "all_rings", lambda client: [])
        advice = uring_ring("show", "--ring", "a").output
        self.assertRegex(advice, "If the cluster has lost it.*--everything.*ring size")

    def test_show_advises_an_upgrade_only_for_an_old_ring_with_hold(self) -> None:
        self.summary = summary_with(settled=True)
        for fields, count in (({}, 0), ({"format": 1}, 1), ({"hold": False}, 0)):
            self.summary.update(fields)
            output = uring_ring("show", "--ring", "users", "--text").output
            self.assertEqual(output.count("uring ring upgrade --ring users"), count)

    def test_wait_warns_once_while_counts_change(self) -> None:
        replies = [summary_with(suspended=count) for count in (3, 2, 1)]
        replies += [
            summary_with(leftovers=2),
            summary_with(leftovers=1),
            summary_with(settled=True),
        ]
        self.patch(Client, "all_rings", lambda client: [replies.pop(0)])
        self.patch(ring_wait, "POLL_SECONDS", 0)
        self.patch(ring_wait, "REPORT_SECONDS", 0)
        output = uring_ring("wait", "--ring", "users").output
        self.assertEqual((output.count("are suspended"), output.count("previous copies")), (1, 1))


class RecoveryTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.patch(Client, "all_rings", lambda client: [summary_with(format=2)])

    def answer(self, method: str, result: Any) -> None:
        def call(ring: Ring, *arguments: Any, **options: Any) -> Any:
            self.calls.append((method, *arguments, *options.values()))
            return result

        self.patch(Ring, method, call)

    def uring(self, *words: str, code: int = 0) -> str:
        result = uring_ring(*words, "--ring", "users", *(() if "--json" in words else ["--text"]))
        self.assertEqual(result.exit_code, code, result.output)
        return result.output

    def test_dry_run_groups_vnodes_and_changes_nothing(self) -> None:
        copy = {"worker": "a", "kind": "held", "generation": 1, "is_from_original_ring": False}
        chosen = {"copies": [{**copy, "status": "kept"}], "outcome": "copy", "choice": "a"}
        doubtful = [{"vnode": number, **chosen} for number in (0, 1, 3)]
        doubtful.append({"vnode": 4, "copies": [], "outcome": "empty", "choice": None})
        self.answer("plan_recovery", doubtful)
        output = self.uring("recover", "--dry-run", "--force", "--prefer", "a")
        self.assertRegex(output, r"vnodes 0-1,3: .* on a\n  a: served, .*kept\nvnode 4: .*without")
        self.assertIn("--force --prefer a", output)
        self.assertEqual(self.calls, [("plan_recovery", "a")])
        shown = json.loads(self.uring("recover", "--dry-run", "--json"))
        self.assertEqual(shown["doubtful"], doubtful)

    def test_forcing_warns_of_the_workers_whose_copies_it_cannot_see(self) -> None:
        self.answer("plan_recovery", [])
        self.answer("recover", True)
        summary = summary_with(format=2, suspended=4)
        self.patch(Client, "all_rings", lambda client: [summary])
        for is_alive in (True, False):
            summary["workers"][0]["alive"] = is_alive
            for option in ("--dry-run", "--force"):
                has_warning = "cannot see the copies of a" in self.uring("recover", option, "--yes")
                self.assertEqual(has_warning, not is_alive)

    def test_reopening_a_decision_warns_of_absent_workers_although_nothing_is_suspended(self):
        self.answer("plan_recovery", [])
        self.answer("recover", True)
        summary = summary_with(format=2, suspended=0)
        summary["workers"][0]["alive"] = False
        self.patch(Client, "all_rings", lambda client: [summary])
        output = self.uring("recover", "--force", "--prefer=b", "--yes")
        self.assertIn("cannot see the copies of a", output)

    def test_abandon_names_the_copies_that_the_worker_has_kept(self) -> None:
        self.stop_worker(vnodes=0, suspended=0)
        self.assertNotIn("copies", self.uring("abandon", "a", "--yes"))
        self.answer("kept_copies", {4: "x", 5: "y"})
        self.assertRegex(self.uring("abandon", "a", "--yes"), "copies of vnodes 4-5.*save them")

    def stop_worker(self, vnodes: int, suspended: int) -> None:
        summary = summary_with(format=2, suspended=suspended)
        summary["workers"][0] |= {"alive": False, "vnodes": vnodes}
        self.patch(Client, "all_rings", lambda client: [summary])
        self.patch(Ring, "kept_copies", lambda ring, worker: {})
        self.answer("abandon", vnodes)

    def test_abandon_asks_on_a_terminal_and_says_what_is_lost(self) -> None:
        self.stop_worker(vnodes=3, suspended=0)
        words = ["-e", "127.0.0.1:1", "ring", "abandon", "a", "--ring", "users"]
        declined = CliRunner().invoke(main, words, input=Terminal(b"n\n"))
        self.assertRegex(declined.output, r"(?s)backup.*give up the data of its 3 vnodes\?")
        self.assertEqual((declined.exit_code, self.calls), (exit_codes.FAILED, []))
        CliRunner().invoke(main, words, input=Terminal(b"y\n"))
        CliRunner().invoke(main, [*words, "--yes"], input=Terminal(b""))
        self.assertNotIn("recover", self.uring("abandon", "a", "--yes"))
        self.assertEqual(self.calls, [("abandon", "a")] * 3)

    def test_abandon_in_a_suspended_ring_names_an_unknown_loss_and_the_next_command(self) -> None:
        self.stop_worker(vnodes=0, suspended=4)
        output = self.uring("abandon", "a", "--yes")
        self.assertRegex(output, "data of an unknown number.*recover --ring users --force")

    def test_show_does_not_claim_to_know_who_holds_suspended_vnodes(self) -> None:
        for vnodes, suspended, holds in (0, 4, "unknown"), (1, 3, "at least 1"), (4, 0, "4"):
            self.stop_worker(vnodes, suspended)
            self.assertRegex(self.uring("show"), f"down +1 +{holds} ")

    def test_prefer_needs_force(self) -> None:
        self.answer("plan_recovery", [])
        self.answer("recover", True)
        self.assertIn("needs --force", self.uring("recover", "--prefer", "a", code=2))
        self.uring("recover", "--force", "--prefer", "a", "--yes")
        self.assertEqual(self.calls, [("plan_recovery", "a"), ("recover", True, "a")])

    def test_accept_refuses_a_malformed_id(self) -> None:
        self.answer("accept", None)
        self.assertIn("copy the command", self.uring("accept", "a", "12", code=2))
        self.uring("accept", "a", "ab" * ID_BYTES, "--yes")
        self.assertEqual(self.calls, [("accept", "a", "ab" * ID_BYTES)])

    def test_discard_deletes_only_the_shown_copies_after_a_confirmation(self) -> None:
        copies = {0: "x", 1: "y", 3: "z"}
        self.patch(Ring, "kept_copies", lambda ring, worker: copies)
        self.answer("discard", [3])
        self.assertRegex(self.uring("discard", "a", code=2), "vnodes 0-1,3 on a; add --yes")
        self.assertEqual(self.calls, [])
        output = self.uring("discard", "a", "--yes", code=3)
        self.assertIn("will delete its copies of vnodes 0-1\n", output)
        self.assertIn("keeps its copies of vnode 3, because no other worker", output)
        self.assertEqual(self.calls, [("discard", "a", copies)])

    def test_discard_does_not_call_the_replaced_files_of_a_served_vnode_a_copy(self) -> None:
        process = SimpleNamespace(replaced=[(1, "1-a")], has_listed_replaced=True)
        state = SimpleNamespace(processes={"a": process})
        self.patch(Ring, "kept_copies", lambda ring, worker: {0: "x"})
        self.patch(ring_recovery, "_replaced_vnodes", lambda summary, worker: [1])
        self.patch(ring_recovery, "ring_state_of", lambda ring: state)
        self.patch(ring_recovery, "change_ring", lambda *arguments, **fields: {"refused": []})
        self.answer("discard", [])
        expected = "copies of vnode 0 and files in .replaced/ of vnode 1"
        self.assertIn(f"delete the {expected} on a", self.uring("discard", "a", code=2))
        self.assertIn(f"a will delete its {expected}", self.uring("discard", "a", "--yes"))

    def test_commands_of_named_rings_refuse_mring(self) -> None:
        for words in (["recover"], ["upgrade"], ["delete"], ["owner", "k"], ["discard", "a"]):
            result = uring_ring(*words, "--ring", "mring")
            self.assertEqual(result.exit_code, 2)
            self.assertIn("only with a named ring", result.output)


@slow
class LiveRingTests(SynchronousTestCase):
    def uring(self, *words: str, code: int = 0) -> str:
        result = CliRunner().invoke(main, ["-e", self.node.endpoint, *words])
        self.assertEqual(result.exit_code, code, result.output)
        return result.output

    def ring(self, *words: str, code: int = 0) -> str:
        return self.uring("--json", "ring", *words, "--ring", "users", code=code)

    def test_a_ring_is_inspected_and_then_deleted_once_its_worker_has_stopped(self) -> None:
        self.node = self.enterContext(fresh_node())
        ring = self.enterContext(Client(self.node.endpoint)).ring("users")
        ring.create(4)
        self.assertIn("no running worker owns", self.ring("owner", "k", code=3))
        with ring.join(EmptyStorage(), worker="a", directory=self.mktemp(), value="there"):
            self.ring("wait", "--timeout", str(WAIT_SECONDS))
            owner = json.loads(self.ring("owner", "k"))
            self.assertEqual((owner["vnode"], owner["worker"]), (ring.number("k"), "a"))
            self.assertEqual(json.loads(self.ring("upgrade"))["format"], 2)
            self.assertEqual(json.loads(self.ring("recover", "--dry-run"))["doubtful"], [])
            self.assertEqual(json.loads(self.ring("discard", "a"))["discarded"], [])
            self.assertIn("no worker 'b'", self.ring("discard", "b", code=1))
            self.assertIn("stop them first", self.ring("delete", code=3))
            self.assertIn("stop them first", self.ring("delete", "--yes", code=3))
        self.assertIn("add --yes", self.ring("delete", code=2))
        self.ring("delete", "--yes")
        self.assertIn("there is no ring", self.ring("show", code=1))

    def test_the_doctor_has_a_notice_for_an_old_ring_but_stays_healthy(self) -> None:
        self.node = self.enterContext(fresh_node())

        async def all_rings(client: Any) -> list[dict[str, Any]]:
            return [summary_with(format=1)]

        self.patch(BaseClient, "all_rings", all_rings)
        self.assertRegex(self.uring("--text", "doctor"), r"(?s)notice: .*ring upgrade.*\nhealthy\n")
        self.assertEqual(len(json.loads(self.uring("--json", "doctor"))["notices"]), 2)
