"""The source of a release, by default 0.5.1, for tests that run it beside the current code."""

import os
import subprocess
import tempfile

from twisted.trial.unittest import SkipTest

from contrib import ROOT
from tests.releases.catalog import BY_NAME


def older_source(test):
    """Return a directory for PYTHONPATH, which lasts as long as the test."""
    directory = test.enterContext(tempfile.TemporaryDirectory(prefix="uring-release-"))
    return extract_source("0.5.1", directory)


def extract_source(version, directory):
    """Put a release's source into ``directory``, and return the path for PYTHONPATH."""
    commit = BY_NAME[version].commit
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True)
    if archive.returncode:
        raise SkipTest("the repository's history is not available")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return os.path.join(directory, "src")
