"""The actions of operators and workers on partitions, on a Clock."""

import os
import socket
import time

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.core.partitions.fleet import Fleet, findings
from tests.selection import slow
from uring.client.partitions import partition_count
from uring.core.partitions import operator_actions
from uring.errors import BadRequest, NotFound


class ActionTestCase(SynchronousTestCase):
    def setUp(self):
        self.fleet = Fleet(12)
        self.fleet.start_many(3, is_named=True, ttl=3)
        self.fleet.run(1)

    def act(self, action, *arguments):
        self.fleet.act(action, *arguments)
        self.fleet.run(0.7)

    def states(self):
        return {each["name"]: each["state"] for each in self.fleet.view()["workers"]}


class DrainTests(ActionTestCase):
    def test_a_worker_shows_its_host_pid_and_start_time(self):
        worker = self.fleet.view()["workers"][0]
        self.assertEqual((worker["host"], worker["pid"]), (socket.gethostname(), os.getpid()))
        self.assertLessEqual(worker["started_at"], time.time() - time.process_time() / 2 + 2)

    def test_drain_and_undo(self):
        """Only the partitions of the drained worker are interrupted."""
        fleet = self.fleet
        for _ in range(2):
            self.act(operator_actions.drain, "w1")
        self.assertEqual(fleet.sizes(), {"w0": 6, "w1": 0, "w2": 6})
        self.assertEqual({label for _, _, label in fleet.interruptions}, {"w1"})
        self.assertEqual((self.states()["w1"], findings(fleet)), ("drained", []))
        self.assertEqual(fleet.view()["moves"][0]["reason"], "drain")
        self.assertTrue(fleet.running["w1"].jobs.is_drained)
        self.act(operator_actions.undrain, "2", fleet.now)  # its ID
        self.assertEqual(set(fleet.sizes().values()), {4})
        self.assertFalse(fleet.running["w1"].jobs.is_drained)

    @slow
    def test_new_lease(self):
        """A process stays drained when it joins again."""
        self.act(operator_actions.drain, "w1")
        self.fleet.cluster.leave()
        self.fleet.run(4)
        self.fleet.cluster.away = False
        self.fleet.run(6)
        self.assertEqual(self.fleet.sizes(), {"w0": 6, "w1": 0, "w2": 6})

    def test_last_worker(self):
        """The work goes on until another worker can take it, and the doctor says so."""
        for name in ("w0", "w1", "w2"):
            self.act(operator_actions.drain, name)
        self.assertEqual((self.fleet.sizes()["w2"], self.states()["w2"]), (12, "draining"))
        (finding,) = findings(self.fleet)
        self.assertIn("no other worker can take them", finding.text)
        self.fleet.start("new")
        self.fleet.run(1)
        self.assertEqual(self.fleet.sizes()["new"], 12)

    def test_a_worker_can_drain_and_undrain_itself(self):
        fleet, jobs = self.fleet, self.fleet.running["w1"].jobs
        fleet.keeper.stop()
        draining = Deferred.fromCoroutine(jobs.drain())
        impatient = Deferred.fromCoroutine(jobs.drain(timeout=0.5))
        fleet.run(1)
        self.assertIs(self.successResultOf(impatient), False)
        self.assertNoResult(draining)
        fleet.keeper.start()
        fleet.run(0.5)
        self.assertIs(self.successResultOf(draining), True)
        self.assertEqual(fleet.sizes(), {"w0": 6, "w1": 0, "w2": 6})
        fleet.done(jobs.undrain())
        fleet.run(0.5)
        self.assertEqual(set(fleet.sizes().values()), {4})

    def test_draining_an_unknown_worker_is_an_error(self):
        jobs = self.fleet.cluster.client().partitions("jobs")
        self.assertRaises(RuntimeError, self.fleet.done, jobs.drain())
        error = self.assertRaises(NotFound, self.act, operator_actions.drain, "w7")
        self.assertIn("its workers are w0, w1, w2", str(error))


class PauseTests(ActionTestCase):
    def test_pause_and_resume(self):
        fleet = self.fleet
        self.act(operator_actions.pause, [5])
        self.assertEqual([part for _, part, _ in fleet.interruptions], [5])
        (finding,) = findings(fleet)
        self.assertEqual(finding.next, ("uring partitions resume jobs 5",))
        fleet.replace_keeper(lambda: fleet.kill("w1"))
        fleet.run(1)
        self.assertEqual(set(range(12)) - fleet.served(), {5})
        self.act(operator_actions.resume, [5], fleet.now)
        self.assertEqual((len(fleet.served()), findings(fleet)), (12, []))
        self.assertEqual(fleet.view()["moves"][0]["reason"], "resume")

    @slow
    def test_all_partitions_can_be_paused_and_resumed(self):
        self.act(operator_actions.pause, range(12))
        self.assertEqual(self.fleet.served(), set())
        self.act(operator_actions.resume, range(12), self.fleet.now)
        self.assertEqual(set(self.fleet.sizes().values()), {4})

    @slow
    def test_resize(self):
        """All pieces of a paused partition stay paused, and can be resumed singly."""
        self.act(operator_actions.pause, [5])
        self.fleet.done(partition_count.resize(self.fleet.cluster.client(), "jobs", 24))
        self.fleet.run(1)
        self.assertEqual(set(range(24)) - self.fleet.served(), {5, 17})
        self.act(operator_actions.resume, [17], self.fleet.now)
        self.assertEqual(set(range(24)) - self.fleet.served(), {5})

    def test_an_unknown_partition_is_rejected_and_nothing_is_paused(self):
        for part in (-1, 12):
            self.assertRaises(BadRequest, self.act, operator_actions.pause, [3, part])
        self.assertEqual(len(self.fleet.served()), 12)


class WaitTests(ActionTestCase):
    def test_end_wait_reassigns_the_partitions_of_a_stopped_worker(self):
        self.fleet.stop("w1")
        self.fleet.run(1)
        self.assertEqual(len(self.fleet.served()), 8)
        self.assertRaises(NotFound, self.act, operator_actions.end_wait, "w0")
        self.act(operator_actions.end_wait, "w1")
        self.assertEqual(self.fleet.sizes(), {"w0": 6, "w2": 6})
        self.assertEqual(self.fleet.view()["moves"][0]["reason"], "leave")
