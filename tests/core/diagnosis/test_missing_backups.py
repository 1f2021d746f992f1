"""The notice for a cluster without backups."""

from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import TWO_LEFT, answer, line
from uring.core.diagnosis.backups import missing_backup_notices
from uring.core.diagnosis.cluster_view import ClusterView


def notices(*results):
    return list(missing_backup_notices(ClusterView(list(results))))


class MissingBackupTests(SynchronousTestCase):
    def test_a_cluster_without_any_backups_gets_one_notice(self):
        (notice,) = notices(answer(1), answer(2))
        self.assertIn("--backup-dir", notice.next[0])

    def test_one_member_with_backups_is_enough(self):
        self.assertEqual(notices(answer(1, line(1), line(2), line(3, backup={"last": None}))), [])

    def test_a_member_that_is_down_may_be_the_one_with_backups(self):
        self.assertEqual(notices(answer(1, *TWO_LEFT)), [])

    def test_data_in_etcd_gets_no_notice(self):
        self.assertEqual(notices(answer(1, engine="etcd://a:1")), [])
