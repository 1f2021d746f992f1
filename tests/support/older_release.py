"""The source of a release, by default the latest, for tests that run it beside the current code."""

import subprocess

from twisted.trial.unittest import SkipTest

from contrib import ROOT
from tests.releases.catalog import BY_NAME, LATEST
from tests.support.shared_folders import built_once


def older_source(version=LATEST.version):
    """Return a directory for PYTHONPATH.  Tests share it, so that it is compiled only once."""

    def extract(folder):
        command = ["git", "archive", BY_NAME[version].commit, "src"]
        archive = subprocess.run(command, cwd=ROOT, capture_output=True)
        if archive.returncode:
            raise SkipTest("the repository's history is not available")
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)

    return str(built_once(f"release-{version}", extract) / "src")
