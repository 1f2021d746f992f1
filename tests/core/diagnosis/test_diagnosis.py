"""The findings for the answers of nodes."""

import msgspec
from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import (
    GIB,
    NOW,
    ONE,
    TWO,
    TWO_LEFT,
    address,
    answer,
    dead,
    findings,
    gone,
    kinds,
    line,
    problem,
    silent,
    without_leader,
)
from uring.core.diagnosis.cluster_view import Outcome, ProbeResult
from uring.core.diagnosis.diagnose import HERE
from uring.core.diagnosis.disks import is_nearly_full
from uring.core.diagnosis.findings import Finding, Kind, ordered
from uring.core.diagnosis.processes import Process
from uring.core.engine.metrics import BackupStatus


class HealthyTests(SynchronousTestCase):
    def test_all_is_well(self) -> None:
        """A healthy cluster has no findings, whichever nodes are asked."""
        self.assertEqual(kinds(answer(1), answer(2), answer(3)), [])
        self.assertEqual(kinds(answer(2)), [])
        self.assertEqual(kinds(answer(1), evolve(answer(1), address="localhost:8080")), [])

    def test_older_nodes(self) -> None:
        """Older nodes report fewer fields, and this is no finding."""
        told = ("id", "address", "member", "voter", "connected", "age", "applied_index")
        lines = tuple({name: line(each)[name] for name in told} for each in (1, 2, 3))
        seen = evolve(answer(1, *lines), clock=None, writes_ms=())
        self.assertEqual(kinds(seen), [])

    def test_order(self) -> None:
        """The most urgent finding comes first, and each is shown once."""
        found = [Finding(Kind.CLOCK, "a", "t"), Finding(Kind.NO_QUORUM, "a", "t")]
        self.assertEqual(ordered(found * 2), found[::-1])


class QuorumTests(SynchronousTestCase):
    def test_two_of_three_are_gone(self) -> None:
        """One node of three has no quorum; the finding names the missing members."""
        survivor = without_leader(answer(1, line(1, age=0.0), gone(2), gone(3)))
        (found,) = findings((survivor, dead(2), dead(3)))
        self.assertEqual(found.kind, Kind.NO_QUORUM)
        self.assertIn("2 of 3 voters", found.text)
        self.assertIn(address(3), found.evidence[1])
        self.assertIn(f"-e {address(2)} -i 2", found.next[0])
        self.assertIn("uring recover --id 1", found.next[-1])

    def test_a_leader_that_does_not_know_yet(self) -> None:
        """A leader that has just lost its followers has no quorum."""
        survivor = evolve(answer(1, line(1, age=0.0), gone(2), gone(3)), read_error="no answer")
        self.assertEqual(kinds(survivor, dead(2), dead(3)), [Kind.NO_QUORUM])

    def test_nodes_that_do_not_hear_each_other(self) -> None:
        """Nodes that answer us, but are not connected to each other, are no quorum."""
        results = [
            without_leader(
                answer(each, *(line(i, age=0.0) if i == each else gone(i) for i in (1, 2, 3)))
            )
            for each in (1, 2, 3)
        ]
        found = findings(results)
        self.assertEqual(found[0].kind, Kind.NO_QUORUM)
        self.assertIn("it is running, but the others cannot reach it", found[0].evidence[0])

    def test_stopped(self) -> None:
        """The advice for a stopped process of this machine is to continue it."""
        survivor = without_leader(answer(1, line(1, age=0.0), gone(2), gone(3)))
        stopped = {address(2): Process(42, "twistd -n uring", is_stopped=True)}
        (found,) = findings((survivor, silent(2), dead(3)), processes=stopped)
        self.assertIn("kill -CONT 42", found.next)

    def test_nobody_leads(self) -> None:
        """Connected voters that cannot serve have no leader."""
        results = [without_leader(answer(each)) for each in (1, 2, 3)]
        self.assertEqual(kinds(*results), [Kind.NO_LEADER])

    def test_members_that_cannot_be_asked_from_here(self) -> None:
        """A member that others are connected to is not down, even if we cannot reach it."""
        unasked = [dead(each, Outcome.SILENT, named=False) for each in (2, 3)]
        self.assertEqual(kinds(answer(1), *unasked), [])
        self.assertEqual(kinds(answer(1), silent(2), unasked[1]), [Kind.UNREACHABLE])


class MemberTests(SynchronousTestCase):
    def test_down(self) -> None:
        """A member that refuses connections does not run."""
        (found,) = findings((answer(1, *TWO_LEFT), dead(3)))
        self.assertEqual((found.kind, found.text), (Kind.MEMBER_DOWN, "it does not run"))

    def test_hangs_behind(self) -> None:
        """A member that does not answer, and lacks committed entries, lags."""
        behind = gone(3, applied_index=80, match_index=90)
        (found,) = findings((answer(1, line(1, age=0.0), line(2), behind), silent(3)))
        self.assertEqual(found.kind, Kind.LAGGING)
        self.assertIn("10 entries behind", found.text)

    def test_hangs_with_nothing_missing(self) -> None:
        """A member that does not answer, and lacks nothing, is down."""
        self.assertEqual(kinds(answer(1, *TWO_LEFT), silent(3)), [Kind.MEMBER_DOWN])

    def test_lags(self) -> None:
        """A member lags if it has not applied the entries committed a moment ago."""
        late = (line(1, age=0.0), line(2), line(3, applied_index=70))
        busy = (
            line(1, age=0.0, applied_index=200, commit_index=200),
            line(2, applied_index=190),
            line(3, applied_index=71),
        )
        found = findings([answer(1, *busy)], earlier=[answer(1, *late)])
        self.assertEqual([(each.kind, each.subject) for each in found], [
            (Kind.LAGGING, f"node 3 ({address(3)})")
        ])  # fmt: skip
        self.assertIn("1 entries were applied during", " ".join(found[0].evidence))

    def test_cut_off(self) -> None:
        """An isolated member lags after the next write."""
        cut = answer(3, gone(1), gone(2), line(3, age=0.0, applied_index=90), applied_index=90)
        ours = [answer(1, *TWO_LEFT), without_leader(cut)]
        found = findings(ours, earlier=ours)
        self.assertEqual([each.kind for each in found], [Kind.LAGGING])
        self.assertIn("the others cannot reach it", " ".join(found[0].evidence))

    def test_cut_off_while_nobody_writes(self) -> None:
        """An isolated member is a finding even without writes."""
        cut = without_leader(answer(3, gone(1), gone(2), line(3, age=0.0)))
        (found,) = findings([answer(1, *TWO_LEFT), cut])
        self.assertEqual(found.kind, Kind.MEMBER_DOWN)
        self.assertIn("cannot reach it", found.text)

    def test_slow_disk(self) -> None:
        """Slow syncs now, slow writes lately, or a write that hangs: each is a slow disk."""
        now = evolve(answer(1), writes_ms=(1.0, 30.0, 30.0))
        lately = answer(1, line(1, age=0.0), line(2, log_write_mean_ms=40.0), line(3))
        hangs = answer(
            1, line(1, age=0.0), line(2), line(3, fault_codes=["disk"], faults=["hangs"])
        )
        for seen in (now, lately, hangs):
            self.assertEqual(kinds(seen), [Kind.SLOW_DISK])
        self.assertIn(f"uring -e {address(1)} members transfer 2", findings([now])[0].next[0])
        once = evolve(answer(1), writes_ms=(1.0, 1.0, 300.0))
        self.assertEqual(kinds(once), [])

    def test_disk_nearly_full(self) -> None:
        """Less than the reserve, or little more than it."""
        for told in (
            {"fault_codes": ["space"]},
            {"disk_free": 200 << 20},
            {"disk_free": GIB // 2, "disk_total": 100 * GIB},
        ):
            seen = answer(1, line(1, age=0.0), line(2), line(3, **told))
            self.assertEqual(kinds(seen), [Kind.DISK_FULL], told)
        self.assertFalse(is_nearly_full(-1, -1, 0))
        self.assertFalse(is_nearly_full(2 * GIB, 1000 * GIB, 0))

    def test_data_readable_by_others(self) -> None:
        (found,) = findings([answer(1, line(1, age=0.0), line(2), line(3, data_exposed=True))])
        self.assertEqual(found.kind, Kind.EXPOSED)
        self.assertIn("chmod 700 /srv/uring  # on machine-3", found.next[0])

    def test_tokens_without_authentication_between_nodes_are_an_error(self) -> None:
        (found,) = findings([answer(1, line(1, age=0.0), line(2), line(3, tokens_bypassed=True))])
        self.assertEqual(found.kind, Kind.OPEN_PEER_PORT)
        self.assertIn("node 3", *found.evidence)

    def test_quota(self) -> None:
        """The advice for an exceeded quota is not to add disk space."""
        full = line(3, fault_codes=["space"], faults=["the keys exceed --quota-mb (1)"])
        (found,) = findings([answer(1, line(1, age=0.0), line(2), full)])
        self.assertIn("a higher --quota-mb", found.next[0])

    def test_quota_is_reported_from_80_percent(self) -> None:
        lines = line(2, quota=1000, data_bytes=799), line(3, quota=1000, data_bytes=800)
        (found,) = findings([answer(1, line(1, age=0.0), *lines)])
        self.assertEqual((found.subject[:6], found.text), ("node 3", "80 % of its quota is used"))

    def test_clock(self) -> None:
        """A clock that differs from most is a finding, also if only other nodes report it."""
        ahead = evolve(answer(2), clock=(3600.0, 0.01))
        (found,) = findings((answer(1), ahead, answer(3)))
        self.assertEqual((found.kind, found.subject), (Kind.CLOCK, f"node 2 ({address(2)})"))
        self.assertIn("3600.0 s ahead", found.text)
        told = answer(1, line(1, age=0.0), line(2), line(3, wall_time=NOW - 60))
        (found,) = findings([told])
        self.assertIn("59.5 s behind", found.text)
        ours = [evolve(answer(each), clock=(-60.0, 0.01)) for each in (1, 2, 3)]
        self.assertEqual([each.subject for each in findings(ours)], [HERE])


class StrangerTests(SynchronousTestCase):
    def stranger(
        self, node_id: int, *problems: dict[str, object], **changed: object
    ) -> ProbeResult:
        own = line(node_id, age=0.0, member=False, voter=False, instance="")
        lost = "f" * 32
        told = {"cluster": None, "instance": lost, "peer_problems": list(problems), **changed}
        return without_leader(answer(node_id, own, **told))

    def test_wiped(self) -> None:
        """A member that comes back with another directory has lost its disk."""
        members = answer(1, *TWO_LEFT, peer_problems=[problem("instance", 3)])
        wiped = self.stranger(3, problem("instance", 1, "there"))
        for results in ((members, wiped), (members,), (evolve(members, named=False), wiped)):
            (found,) = findings(results)
            self.assertEqual((found.kind, found.subject), (Kind.WIPED, f"node 3 ({address(3)})"))
            self.assertEqual(
                found.next,
                (
                    f"uring -e {address(1)} members remove 3",
                    f"uring -e {address(1)} members add 3 {address(3)}",
                ),
            )
        (found,) = findings([wiped])
        self.assertEqual(found.kind, Kind.WIPED)

    def test_two_wiped(self) -> None:
        """Without a quorum no member can be removed, so the advice is recovery."""
        refused = [problem("instance", 2), problem("instance", 3)]
        left = (line(1, age=0.0), gone(2), gone(3))
        found = findings([without_leader(answer(1, *left, peer_problems=refused))])
        self.assertEqual([each.kind for each in found], [Kind.NO_QUORUM, Kind.WIPED, Kind.WIPED])
        self.assertIn("uring recover --id 1", " ".join(found[1].next))

    def test_founder(self) -> None:
        """A wiped member was started with --bootstrap, and has founded a cluster."""
        alone = answer(3, line(3, age=0.0, instance="f" * 32), cluster=TWO, instance="f" * 32)
        refusal = problem("cluster", 3)
        (found,) = findings((answer(1, *TWO_LEFT, peer_problems=[refusal]), alone))
        self.assertEqual((found.kind, found.subject), (Kind.WIPED, f"node 3 ({address(3)})"))
        self.assertIn(TWO, found.evidence[0])

    def on_foreign_disk(self, node_id):
        """Its cluster has the same IDs, on other machines."""
        elsewhere = {"address": "10.1.0.1:8080", "host": "", "data_dir": ""}
        others = (gone(each, **elsewhere) for each in {1, 2, 3} - {node_id})
        own = line(node_id, age=0.0, address=f"10.1.0.{node_id}:8080")
        told = [problem("cluster", 1)]
        return without_leader(answer(node_id, own, *others, cluster=TWO, peer_problems=told))

    def test_a_member_on_another_clusters_disk_is_one_finding_with_both_ways_out(self):
        refused = [problem("cluster", 3), problem("cluster", 3, where="10.1.0.3:8080")]
        (found,) = findings((answer(1, *TWO_LEFT, peer_problems=refused), self.on_foreign_disk(3)))
        self.assertEqual((found.kind, found.subject), (Kind.WIPED, f"node 3 ({address(3)})"))
        self.assertIn(TWO, found.evidence[0])
        self.assertIn("mount it", found.evidence[2])
        self.assertIn(f"uring -e {address(1)} members remove 3", found.next)

    def test_without_a_quorum_a_foreign_disk_is_suspected_but_no_member_is_to_be_removed(self):
        left = line(1, age=0.0), gone(2), gone(3)
        survivor = without_leader(answer(1, *left, peer_problems=[problem("cluster", 3)]))
        steps = [it for each in findings((survivor, self.on_foreign_disk(3))) for it in each.next]
        self.assertIn("if node 3 has the wrong disk: stop it, and mount the right disk", steps)
        self.assertNotIn("members remove", " ".join(steps))

    def test_id_taken(self) -> None:
        """Another node uses the ID of a running member."""
        told = problem("instance", 3, where="10.0.0.9:8080")
        (found,) = findings([answer(1, peer_problems=[told])])
        self.assertEqual((found.kind, found.subject), (Kind.ID_TAKEN, "the node at 10.0.0.9:8080"))
        self.assertIn("or if it is a clone of an earlier node 3, just stop it", found.next)

    def test_a_refusal_from_before_a_member_was_added_again_is_no_taken_id(self) -> None:
        told = [problem("instance", 3)]
        self.assertEqual(kinds(answer(1, peer_problems=told, connected=[2]), answer(3)), [])
        twin = answer(1, peer_problems=told, connected=[2, 3])
        self.assertEqual(kinds(twin, answer(3)), [Kind.ID_TAKEN])
        told = [problem("instance", 1, by="there")]
        joining = answer(3, line(3), cluster=None, peer_problems=told)
        self.assertNotIn(Kind.ID_TAKEN, kinds(answer(1), joining))

    def test_two_clusters(self) -> None:
        """Endpoints of two clusters are a finding."""
        other = answer(9, line(9, age=0.0), cluster=TWO, leader=9)
        (found,) = findings((answer(1), other))
        self.assertEqual((found.kind, found.subject), (Kind.WRONG_CLUSTER, "the endpoints"))
        self.assertIn(f"{ONE}: {address(1)}", found.evidence[0])
        hinted = ProbeResult(
            address(9), True, Outcome.UNAUTHORIZED, "who are you?", status={"id": 9, "cluster": TWO}
        )
        self.assertIn(Kind.WRONG_CLUSTER, kinds(answer(1), hinted))

    def test_peer_of_another_cluster(self) -> None:
        """Two nodes of different clusters are one finding, whichever of them reports it."""
        other = evolve(answer(9, line(9, age=0.0), cluster=TWO, leader=9), named=False)
        here = answer(1, peer_problems=[problem("cluster", 9, "there")])
        there = evolve(other, status={**other.status, "peer_problems": [problem("cluster", 1)]})
        (found,) = findings((here, there))
        self.assertEqual(found.kind, Kind.WRONG_CLUSTER)
        self.assertIn(f"remove --peer {address(9)}", found.next[0])

    def test_led_astray(self) -> None:
        """A node was not added, and its --peer is of another cluster than the endpoints."""
        found = findings((answer(1), self.stranger(4, connected_clusters=[TWO])))
        self.assertEqual([each.kind for each in found], [Kind.WRONG_CLUSTER])
        self.assertIn(f"--peer {address(1)}", found[0].next[0])

    def test_not_added(self) -> None:
        """A node that was not added, one that was removed, and one without peers."""
        (found,) = findings((answer(1), self.stranger(4, connected=[1])))
        self.assertEqual(found.kind, Kind.NOT_A_MEMBER)
        self.assertEqual(found.next, (f"uring -e {address(1)} members add 4 {address(4)}",))
        removed = answer(4, gone(1), line(4, age=0.0, member=False), applied_index=50)
        self.assertIn(Kind.NOT_A_MEMBER, kinds(answer(1), removed))
        (found,) = findings([self.stranger(4)])
        self.assertIn("--bootstrap", found.next[0])

    def test_distrust(self) -> None:
        """Secrets and certificates that do not fit."""
        for code in ("secret", "certificate", "tls", "version"):
            self.assertEqual(kinds(answer(1, peer_problems=[problem(code, 9)])), [Kind.REFUSED])

    def test_what_is_over(self) -> None:
        """Old problems with peers are ignored."""
        told = {**problem("cluster", 9), "age": 20.0}
        self.assertEqual(kinds(answer(1, peer_problems=[told])), [])


class BackupTests(SynchronousTestCase):
    FAILING = msgspec.to_builtins(BackupStatus(60, "a.backup", 0.0, problem="the disk is full"))

    def test_failure_is_found_in_the_report_of_another_member(self) -> None:
        (found,) = findings([answer(1, line(1), line(2, backup=self.FAILING), line(3))])
        self.assertEqual((found.kind, found.text), (Kind.FAILING_BACKUPS, "the disk is full"))
        self.assertIn("node 2", found.subject)
        self.assertIn("1970-01-01 00:00:00 UTC: a.backup", found.evidence[0])

    def test_last_report_of_a_member_that_is_down_is_ignored(self) -> None:
        seen = answer(1, line(1), line(2), gone(3, backup=self.FAILING))
        self.assertEqual(kinds(seen, dead(3)), [Kind.MEMBER_DOWN])


class AddressTests(SynchronousTestCase):
    def test_unreachable(self) -> None:
        """An address that belongs to no member, and does not answer."""
        self.assertEqual(kinds(answer(1), dead(9)), [Kind.UNREACHABLE])

    def test_port_taken(self) -> None:
        """Another program answers, or accepts connections and sends nothing."""
        process = Process(42, "nc -l 8080")
        garbled = ProbeResult(address(3), True, Outcome.FOREIGN, "404")
        hung = ProbeResult(address(3), True, Outcome.SILENT, "no answer in time")
        for seen in (garbled, hung):
            found = findings((answer(1, *TWO_LEFT), seen), processes={address(3): process})
            self.assertEqual(found[0].kind, Kind.PORT_TAKEN)
            self.assertIn("nc -l 8080", " ".join(found[0].evidence))

    def test_without_a_token(self) -> None:
        """Without a token, GET /readyz is used."""
        checks = ("leader failed: none known", "disk failed: 1000 bytes left")
        told = ProbeResult(
            address(1),
            True,
            Outcome.UNAUTHORIZED,
            "who are you?",
            checks=checks,
            status={"id": 1, "cluster": ONE},
        )
        self.assertEqual(kinds(told), [Kind.NO_QUORUM, Kind.DISK_FULL, Kind.UNAUTHORIZED])

    def test_tls(self) -> None:
        """The advice has the right scheme and options."""
        for code, advice in (
            ("tls_required", "-e https://10.0.0.1:8080"),
            ("tls_not_spoken", "-e http://10.0.0.1:8080"),
            ("tls_failed", "--ca FILE"),
            ("wrong_certificate", "subjectAltName"),
        ):
            (found,) = findings(
                [ProbeResult(f"https://{address(1)}", True, Outcome.TLS, "refused", code)]
            )
            self.assertIn(advice, found.next[0])
