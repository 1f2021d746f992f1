"""The advice of the doctor never costs data or a healthy member."""

from collections.abc import Iterable, Mapping

from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import (
    TWO,
    address,
    answer,
    dead,
    findings,
    gone,
    line,
    problem,
    silent,
    without_leader,
)
from tests.support.properties import examples
from uring.core.diagnosis.cluster_view import Outcome, ProbeResult
from uring.core.diagnosis.findings import Finding
from uring.core.diagnosis.processes import Process

ELSEWHERE = "10.0.0.99:8080"
PROXY = Process(42, "docker-proxy -host-port 8080")
HEALTHY = ("well", "slow", "unreachable", "behind a proxy", "with an impostor", "with a namesake")
"""Members that have their data, whether they are seen at the moment or not."""
STATES = (*HEALTHY, "stopped", "wiped")


def stranger(node_id: int, **changed: object) -> ProbeResult:
    """Return the answer of a node with an empty data directory."""
    own = line(node_id, age=0.0, member=False, voter=False, instance="")
    told = {"cluster": None, "instance": "f" * 32, **changed}
    return without_leader(answer(node_id, own, **told))


def namesake(node_id: int) -> ProbeResult:
    """Return the only node of another cluster, which has the same id and the same address."""
    there = {"instance": "e" * 32, "host": "another", "data_dir": "/srv/other"}
    seen = answer(node_id, line(node_id, age=0.0, **there), cluster=TWO, **there)
    return evolve(seen, address=f"10.1.0.{node_id}:8080")


def seen_in(
    states: Mapping[int, str], asked: Iterable[int], remembered: bool = True
) -> list[ProbeResult]:
    """Return the results for a cluster; the doctor reaches the ``asked`` members.

    They may not remember how those that are gone were started.
    """
    forgotten = {} if remembered else {"host": "", "data_dir": "", "command": ""}
    lines = [
        line(each) if state == "well" else gone(each, **forgotten) for each, state in states.items()
    ]
    refused = [problem("instance", each) for each, state in states.items() if state == "wiped"]
    refused += [
        problem("instance", each, where=ELSEWHERE)
        for each, state in states.items()
        if state == "with an impostor"
    ]
    found = []
    for each, state in states.items():
        if state == "well" and each in asked:
            found.append(answer(each, *lines, peer_problems=refused))
        elif state == "stopped":
            found.append(dead(each))
        elif state == "wiped":
            found.append(stranger(each, peer_problems=[problem("instance", 1, "there")]))
        elif state == "unreachable":
            found.append(dead(each, Outcome.UNREACHABLE))
        elif state != "well":
            found.append(silent(each))
        if state == "with a namesake":
            found.append(namesake(each))
    return found


class HarmlessTests(SynchronousTestCase):
    def check(self, found: Iterable[Finding], healthy: Iterable[int]) -> None:
        """Check that no advice ends, removes or replaces a member that has its data."""
        for advice in (advice for finding in found for advice in finding.next):
            self.assertNotRegex(advice, r"\b(rm|dd|mv|kill (?!-CONT))\b")
            self.assertNotRegex(advice, r"recover.*--yes")
            if "twistd" in advice and "doctor" not in advice:
                self.assertRegex(advice, r"^ls /srv/uring/journal && ")
            for node_id in healthy:
                self.assertNotRegex(advice, rf"members remove {node_id}\b")
                self.assertNotRegex(advice, rf"^stop node {node_id}\b")

    @settings(max_examples=examples(300))
    @given(st.lists(st.sampled_from(STATES), min_size=1, max_size=3), st.data())
    def test_any_cluster(self, states: list[str], data: st.DataObject) -> None:
        """Members may be slow, behind a proxy, stopped or wiped, and others may have their ids."""
        members = dict(enumerate(["well", "well", *states], 1))
        asked = {1, *data.draw(st.sets(st.sampled_from(list(members))))}
        processes = {
            address(each): PROXY for each, state in members.items() if state == "behind a proxy"
        }
        results = seen_in(members, asked, data.draw(st.booleans()))
        for earlier in (None, results):
            found = findings(results, earlier, processes)
            self.check(found, [each for each, state in members.items() if state in HEALTHY])

    def test_start_command(self) -> None:
        """A member is started as it was before, and only where its data is."""
        results = seen_in({1: "well", 2: "well", 3: "stopped"}, (1, 2))
        (found,) = findings(results)
        command = f"cd / && twistd -n uring -e {address(3)} -i 3 -d /srv/uring"
        self.assertEqual(found.next, (f"ls /srv/uring/journal && {command}  # on machine-3",))

    def test_unknown_command(self) -> None:
        """If the command of a node is unknown, the advice contains none."""
        unknown = gone(3, host="", data_dir="", command="")
        (found,) = findings([answer(1, line(1, age=0.0), line(2), unknown), dead(3)])
        self.assertNotIn("twistd", " ".join(found.next))
        (found,) = findings([dead(7)])
        self.assertNotIn("-i", " ".join(found.next).replace("--id", ""))
