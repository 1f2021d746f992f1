"""The servers on which the benchmark runs other job queues."""

from twisted.trial.unittest import SynchronousTestCase

from bench.timers.queues import replicated_postgres


class ReplicatedPostgresTests(SynchronousTestCase):
    def test_a_commit_waits_until_one_of_two_standbys_has_synced_it(self) -> None:
        with replicated_postgres() as servers:
            primary = servers[0]
            states = primary.rows("SELECT sync_state FROM pg_stat_replication")
            self.assertEqual(states, ["quorum", "quorum"])
            self.assertEqual(primary.rows("SHOW synchronous_standby_names"), ["ANY 1 (*)"])
            self.assertEqual(primary.rows("SHOW synchronous_commit"), ["on"])
            self.assertEqual([each.psql("SHOW fsync") for each in servers], ["on"] * 3)
