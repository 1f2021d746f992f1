"""The source of 0.5.1, for tests that run it beside the current code."""

import os
import subprocess
import tempfile

from twisted.trial.unittest import SkipTest

from contrib import ROOT

COMMIT = "436262e6"


def older_source(test):
    """Return a directory for PYTHONPATH, which lasts as long as the test."""
    archive = subprocess.run(["git", "archive", COMMIT, "src"], cwd=ROOT, capture_output=True)
    if archive.returncode:
        raise SkipTest("the repository's history is not available")
    directory = test.enterContext(tempfile.TemporaryDirectory(prefix="uring-release-"))
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return os.path.join(directory, "src")
