"""What ``uring import`` does about fencing tokens."""

import time

from tests.cli.base import CommandTestCase
from tests.selection import slow
from uring.core.keyspace.successor_revision import clock_revision


@slow
class ImportRevisionTests(CommandTestCase):
    def import_(self, text='{"key": "a", "value": "1"}', code=0):
        self.log.write_text(text)
        return self.uring("import", str(self.log), code=code)

    def test_tokens_in_a_new_cluster_exceed_those_of_any_earlier_one(self):
        highest = clock_revision(time.time())
        with self.client.lock("started early") as early:
            self.assertNotIn("fencing", self.import_())
            self.assertTrue(early.is_held)
        with self.client.lock("b") as lock:
            self.assertGreater(lock.token, highest)

    def test_a_cluster_with_keys_keeps_its_history_and_gets_a_warning(self):
        revision = self.client.put("a", "0")
        self.assertIn("already had keys", self.import_())
        self.assertEqual(self.client.get("a", revision=revision), "0")

    def test_a_file_in_another_format_leaves_the_revision_alone(self):
        revision = self.client.page("").revision
        self.import_('{"name": "a"}', code=2)
        self.assertEqual(self.client.page("").revision, revision)
