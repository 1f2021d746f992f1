"""Notices a change of the source that the long runs would only find at night."""

from twisted.trial.unittest import SynchronousTestCase

from contrib import SOURCE
from tests.long.backups import planted
from tests.long.backups.buckets import planted as bucket_planted
from tests.long.backups.buckets.site import ALWAYS_FENCES, FREQUENT_PRUNING


class EditTests(SynchronousTestCase):
    def test_each_edit_finds_its_place_and_leaves_valid_code(self):
        bugs = [*planted.BUGS.values(), *bucket_planted.BUGS.values()]
        for edit in (ALWAYS_FENCES, FREQUENT_PRUNING, *(it for bug in bugs for it in bug.edits)):
            compile(edit.applied_to(SOURCE), edit.module, "exec")
