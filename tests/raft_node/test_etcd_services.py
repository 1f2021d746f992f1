"""The calls of etcd's API that depend on several nodes."""

from twisted.internet.defer import Deferred

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.selection import slow
from uring.core.etcd_protocol import messages as m
from uring.core.recipes.locks import is_lock_key
from uring.errors import Unavailable
from uring.request_handlers.cluster.members import GetNode
from uring.server.api.etcd import cluster, lease, maintenance


class ServicesTestCase(HarnessClusterTestCase):
    def begin(self, node_id, call, *arguments):
        return Deferred.fromCoroutine(call(self.harnesses[node_id].node.engine, *arguments))

    def call(self, node_id, call, *arguments, seconds=1):
        result = self.begin(node_id, call, *arguments)
        self.pass_time(seconds)
        return self.successResultOf(result)


@slow
class MemberTests(ServicesTestCase):
    def setUp(self):
        self.found(3)
        for node_id in self.harnesses:
            self.call(node_id, cluster.publish, node_id, f"http://client:{node_id}")

    def test_simultaneous_additions_get_different_ids(self):
        urls = {2: ["http://a:1"], 3: ["http://b:1"]}
        calls = [
            self.begin(n, cluster.add, m.MemberAddRequest(peerURLs=url)) for n, url in urls.items()
        ]
        self.pass_time(3)
        added = [self.successResultOf(each).member for each in calls]
        self.assertEqual([each.peerURLs for each in added], [*urls.values()])
        self.assertNotEqual(added[0].ID, added[1].ID)

    def test_removed_id_is_not_chosen(self):
        """This also holds for a member that another API has added, and that never started."""
        engine = self.harnesses[1].node.engine
        for change in (
            lambda: engine.add_member(20, "a:1", True),
            lambda: engine.remove_member(20),
        ):
            changed = change()
            self.pass_time(1)
            self.successResultOf(changed)
        added = self.call(2, cluster.add, m.MemberAddRequest(peerURLs=["http://a:1"]), seconds=2)
        self.assertEqual(added.member.ID, 21)

    def test_nothing_is_inherited(self):
        self.call(
            1, maintenance.alarm, m.AlarmRequest(action="ACTIVATE", memberID=3, alarm="CORRUPT")
        )
        self.call(1, cluster.remove, m.MemberRequest(ID=3))
        self.assertEqual(self.call(1, maintenance.alarm, m.AlarmRequest()).alarms, [])
        self.add(3)
        self.assertEqual(self.call(1, cluster.members)[2].clientURLs, [])
        self.assertEqual(self.call(1, maintenance.alarm, m.AlarmRequest()).alarms, [])
        self.call(3, cluster.publish, 3, "http://client:3")
        self.assertEqual(self.call(1, cluster.members)[2].clientURLs, ["http://client:3"])

    def test_follower_removes_itself(self):
        removed = self.call(3, cluster.remove, m.MemberRequest(ID=3), seconds=2)
        self.assertEqual([each.ID for each in removed.members], [1, 2])
        self.assertEqual([*self.harnesses[1].node.engine.members()], [1, 2])

    def test_leader_removes_itself(self):
        removed = self.call(1, cluster.remove, m.MemberRequest(ID=1), seconds=3)
        self.assertEqual([each.ID for each in removed.members], [2, 3])
        self.assertEqual([*self.harnesses[2].node.engine.members()], [2, 3])

    def test_member_list_and_a_stale_backup_work_without_a_quorum(self):
        del self.harnesses[2], self.harnesses[3]
        self.pass_time(3)
        listed = self.call(1, cluster.member_list, m.MemberListRequest())
        self.assertEqual([each.name for each in listed.members], ["node-1", "node-2", "node-3"])
        linearizable = self.begin(1, cluster.member_list, m.MemberListRequest(linearizable=True))
        self.failureResultOf(linearizable, Unavailable)
        backup, pieces = self.harnesses[1].node.engine.begin_backup(stale=True), []
        while not pieces or pieces[-1]:
            backup.next(pieces.append)
            self.pass_time(0.1)
            self.assertIsInstance(pieces[-1], bytes)

    def test_stranger_does_not_deny_members(self):
        self.start(4)
        self.failureResultOf(self.begin(4, GetNode(1).run), Unavailable)
        self.assertEqual(self.call(2, GetNode(9).run)[0], 404)


@slow
class LeaseTests(ServicesTestCase):
    def left(self, node_id, lease_id):
        return self.call(node_id, lease.time_to_live, m.LeaseTimeToLiveRequest(ID=lease_id)).TTL

    def test_remaining_time_is_that_of_the_leader(self):
        self.found(2)
        self.call(1, lease.grant, m.LeaseGrantRequest(TTL=20, ID=5))
        self.pass_time(7)
        self.add(3)
        self.assertIn(self.left(3, 5), (9, 10))
        self.harnesses[1].node.engine.transfer_leadership(2)  # it gives the whole time again
        self.pass_time(1)
        self.assertIn(self.left(1, 5), (18, 19))

    def test_leases_with_negative_ids_are_listed_and_expire(self):
        self.found(2)
        for lease_id in (-1, -(2**63)):
            self.assertEqual(
                self.call(2, lease.grant, m.LeaseGrantRequest(TTL=9, ID=lease_id)).ID, lease_id
            )
            self.assertIn(self.left(2, lease_id), (7, 8))
        listed = m.LeaseLeasesResponse(**self.call(2, lease.leases, m.Empty()).fields).leases
        self.assertEqual({each.ID for each in listed}, {-1, -(2**63)})
        self.pass_time(8)
        self.assertEqual(self.left(2, -1), -1)


class LeaseIdTests(ServicesTestCase):
    @slow
    def test_numbered_key_is_not_taken_for_a_lock_of_the_first_leases(self):
        self.found(3)
        for node_id in (2, 1, 3):
            granted = self.call(node_id, lease.grant, m.LeaseGrantRequest(TTL=60)).ID
            keys = (b"customer/%d" % number for number in range(1000))
            self.assertEqual([key for key in keys if is_lock_key(key, granted)], [])
