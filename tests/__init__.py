"""Tests of uring; run them with bin/test, or with trial from the checkout's root."""

import os
import sys
from pathlib import Path

MEASUREMENTS_VARIABLE = "TEST_MEASUREMENTS"
"""Tells trial's workers that ``tests.runner`` has started them, and names its file."""

# Hundreds of child processes import this package, too.  Hypothesis would delay each by 0.5 s.
if "twisted.trial.runner" in sys.modules:
    from tests.support.properties import configure_hypothesis

    configure_hypothesis()

if _measurements := os.environ.pop(MEASUREMENTS_VARIABLE, None):
    from tests.runner.supervision import supervise_tests

    supervise_tests(_measurements)

# Tests run scripts and the manual's commands, often as root.  None of them may install a package.
_STAND_INS = str(Path(__file__).absolute().parent / "support" / "package_managers")
_folders = [each for each in os.get_exec_path() if each != _STAND_INS]
os.environ["PATH"] = os.pathsep.join([_STAND_INS, *_folders])
