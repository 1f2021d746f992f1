"""Each release is recorded completely, and bin/release never changes a sample."""

import os
import re
import subprocess
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from contrib import ROOT
from tests.releases import record
from tests.releases.catalog import (
    ALL_SAMPLES_VARIABLE,
    BY_NAME,
    LAST_WITH_RING_FORMAT_1,
    LIST,
    RELEASES,
    api_version,
    read_releases,
    selected,
    version_key,
)
from tests.releases.fixture import recorded
from tests.selection import slow

FIRST_COMPLETE = "0.5.0"
COMPLETE = [release for release in RELEASES if release.is_at_least(FIRST_COMPLETE)]
HINT = "run bin/release COMMIT"


def require_history():
    try:
        record.git("cat-file", "-e", COMPLETE[0].commit)
    except OSError, subprocess.CalledProcessError:
        raise SkipTest("the repository's history is not available") from None


def names_in(sample):
    with tarfile.open(sample) as archive:
        return set(archive.getnames())


class CompletenessTests(SynchronousTestCase):
    def test_each_release_of_the_changelog_is_listed(self):
        headings = re.findall(r"^## ([^\s,]+)", (ROOT / "CHANGELOG.md").read_text("utf-8"), re.M)
        # The newest section is exempt, because a release's commit cannot contain its own hash.
        required = {it for it in headings[1:] if version_key(it) >= version_key(FIRST_COMPLETE)}
        self.assertIn(FIRST_COMPLETE, required)
        self.assertEqual(required - BY_NAME.keys(), set(), HINT)

    @slow
    def test_each_entry_matches_the_source_of_its_commit(self):
        require_history()
        self.assertEqual([record.describe(release.commit) for release in COMPLETE], COMPLETE)

    def test_the_api_record_is_that_of_the_latest_release(self):
        self.assertEqual(api_version(), RELEASES[-1].version, HINT)

    def test_each_cluster_version_of_the_releases_has_a_sample(self):
        sampled = {release.cluster_version for release in RELEASES}
        self.assertEqual(sampled, set(range(RELEASES[-1].cluster_version + 1)))

    def test_each_release_has_samples(self):
        paths = [release.cluster_sample for release in RELEASES]
        paths += [release.application_sample for release in COMPLETE]
        paths += [release.ring_sample for release in RELEASES if release.has_named_rings]
        paths += [release.service_sample for release in RELEASES if release.has_service_sample]
        paths.append(LAST_WITH_RING_FORMAT_1.rivals_sample)
        self.assertEqual([path.name for path in paths if not path.exists()], [], HINT)

    @slow
    def test_each_cluster_sample_has_keys_jobs_and_a_ring_with_handoffs(self):
        for release in COMPLETE:
            sample = recorded(release.cluster_sample)
            parts = sample["contents"] | {"jobs": sample["jobs"]}
            empty = [name for name in ("keys", "jobs", "workers", "handoffs") if not parts[name]]
            self.assertEqual(empty, [], release.version)
            self.assertTrue(parts["ring"]["nodes"], release.version)

    @slow
    def test_each_application_sample_has_outbox_and_fence_rows(self):
        for release in COMPLETE:
            self.assertLessEqual({"node", "database"}, names_in(release.application_sample))
            sample = recorded(release.application_sample, "application")
            self.assertGreater(sample["backlog"], 0, release.version)
            self.assertLessEqual({"lock", "run"}, set(sample["fences"]), release.version)


class SelectionTests(SynchronousTestCase):
    def select(self, names, all_samples):
        with patch.dict(os.environ, {ALL_SAMPLES_VARIABLE: all_samples}):
            return [release.name for release in selected(BY_NAME[name] for name in names)]

    def test_the_first_of_each_version_and_the_newest_are_selected_unless_all_are_requested(self):
        names = ["0.3.3", "0.4.0", "0.8.0", "0.14.0", "0.15.0", "0.19.1"]
        self.assertEqual(self.select(names, ""), ["0.3.3", "0.4.0", "0.14.0", "0.19.1"])
        self.assertEqual(self.select(names, "1"), names)


class CommandTests(SynchronousTestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(TemporaryDirectory()))
        self.list = self.directory / "releases.toml"
        self.list.write_text(LIST.read_text())

    def test_a_new_release_is_appended_once(self):
        require_history()
        self.list.write_text(LIST.read_text().rpartition("\n[[release]]")[0])
        self.assertEqual(read_releases(self.list), RELEASES[:-1])
        for _ in range(2):
            self.assertEqual(record.add_to_list(RELEASES[-1].commit, self.list), RELEASES[-1])
            self.assertEqual(self.list.read_text(), LIST.read_text())

    def test_another_commit_of_a_listed_version_is_refused(self):
        require_history()
        parent = f"{BY_NAME['0.8.0'].commit}^"
        error = self.assertRaises(record.Refused, record.add_to_list, parent, self.list)
        self.assertIn("a new release needs a version", str(error))
        self.assertEqual(self.list.read_text(), LIST.read_text())

    def test_an_unknown_commit_is_refused(self):
        require_history()
        error = self.assertRaises(record.Refused, record.add_to_list, "no-such-tag", self.list)
        self.assertEqual(str(error), "no-such-tag is not a commit")

    def test_an_existing_file_is_not_overwritten(self):
        record.add_file(self.list, lambda: b"other")
        self.assertEqual(self.list.read_text(), LIST.read_text())

    def test_a_failed_step_leaves_no_file(self):
        path = self.directory / "sample"
        self.assertRaises(ZeroDivisionError, record.add_file, path, lambda: 1 / 0)
        self.assertFalse(path.exists())

    def test_a_newer_release_replaces_the_api_record(self):
        self.assertEqual(self.api_record_after("0.9.0", "0.10.0"), "release 0.10.0\nnew\n")

    def test_the_same_or_an_older_release_leaves_the_api_record_alone(self):
        for version in ("0.10.0", "0.9.0"):
            self.assertEqual(self.api_record_after("0.10.0", version), "release 0.10.0\nold\n")

    def api_record_after(self, present, recorded_now):
        self.patch(record, "list_api", lambda release: b"new\n")
        path = self.directory / "api.txt"
        path.write_text(f"release {present}\nold\n")
        record.replace_api_record(BY_NAME[recorded_now], path)
        return path.read_text()
