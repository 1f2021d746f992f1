"""Tests of uring; run them with bin/test, or with trial from the checkout's root."""

import os
import sys
from pathlib import Path

# Hundreds of child processes import this package, too.  Hypothesis would delay each by 0.5 s.
if "twisted.trial.runner" in sys.modules:
    from tests.support.properties import configure_hypothesis

    configure_hypothesis()

# Tests run scripts and the manual's commands, often as root.  None of them may install a package.
_STAND_INS = str(Path(__file__).absolute().parent / "support" / "package_managers")
_folders = [each for each in os.get_exec_path() if each != _STAND_INS]
os.environ["PATH"] = os.pathsep.join([_STAND_INS, *_folders])
