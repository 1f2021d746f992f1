"""The changes that git reports, in a small repository."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from unittest import mock, skipUnless

from twisted.trial.unittest import SynchronousTestCase

from tests.changed.diff import Change, GitError, changes


@skipUnless(shutil.which("git"), "needs git")
class DiffTests(SynchronousTestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        # In a git hook, variables such as GIT_DIR would point at the real repository.
        isolated = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        self.enterContext(mock.patch.dict(os.environ, isolated, clear=True))
        self.git("init")
        self.write(".gitignore", "*.log")
        self.write("a.py", "old")
        self.commit()

    def git(self, *arguments):
        subprocess.run(["git", *arguments], cwd=self.root, check=True, capture_output=True)

    def write(self, path, text):
        (self.root / path).write_text(text, "utf-8")

    def commit(self):
        self.git("add", ".")
        self.git("-c", "user.name=A", "-c", "user.email=a@example.com", "commit", "-m", "Change")

    def refusal(self, commit="HEAD"):
        return str(self.assertRaises(GitError, changes, self.root, commit))

    def test_clean_checkout_has_no_changes(self):
        self.assertEqual(changes(self.root, "HEAD"), [])

    def test_edited_and_untracked_files_count_but_ignored_ones_do_not(self):
        self.write("a.py", "new")
        self.write("ü b.md", "text")
        self.write("c.log", "text")
        self.assertEqual(
            changes(self.root, "HEAD"), [Change("a.py", "old", "new"), Change("ü b.md")]
        )

    def test_renamed_file_counts_under_both_names(self):
        self.git("mv", "a.py", "b.py")
        self.commit()
        expected = [Change("a.py", before="old"), Change("b.py", after="old")]
        self.assertEqual(changes(self.root, "HEAD~1"), expected)

    def test_range_ignores_the_working_tree(self):
        self.write("a.py", "new")
        self.commit()
        self.write("a.py", "newer")
        self.write("b.py", "untracked")
        self.assertEqual(changes(self.root, "HEAD~1..HEAD"), [Change("a.py", "old", "new")])

    def test_unknown_commit_is_named(self):
        self.assertIn("'typo' is not a commit", self.refusal("typo"))
        self.assertIn("'typo' is not a commit", self.refusal("HEAD..typo"))

    def test_folder_without_a_repository_is_explained(self):
        shutil.rmtree(self.root / ".git")
        self.assertIn("is not a git checkout", self.refusal())

    def test_missing_git_is_explained(self):
        os.environ["PATH"] = str(self.root)
        self.assertEqual(self.refusal(), "git is not installed")
