"""Runs tests with trial: ``python -m tests quick|slow|all|named [TRIAL'S ARGUMENTS]``.

``named`` runs only the tests in the arguments, which may include Django's cases.  The results go to
the file that ``TEST_RESULTS`` names, if it is set.  The exit code is 1 if tests have failed, and 2
if the run is incomplete.
"""

import gc
import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.python.usage import UsageError
from twisted.scripts import trial

from tests import MEASUREMENTS_VARIABLE
from tests.integrations.django import cases
from tests.runner import limit, results
from tests.runner.durations import longest_first
from tests.runner.recording import Recorder
from tests.runner.supervision import supervise_tests
from tests.selection import FEW_EXAMPLES_VARIABLE, all_tests, belongs_to
from tests.support import shared_folders
from tests.support.properties import cache_characters, configure_hypothesis
from uring.utils.system.open_files import raise_limit

PARTS = ("quick", "slow", "all")
SETTINGS = "CA CERT CONFIG DATA_DIR ENDPOINTS KEY OUTPUT SETTINGS TOKEN TOKEN_FILE"
TESTS_FAILED = 1
INCOMPLETE = 2
EXIT_SECONDS = 60
"""How long the workers may take to exit after the last test."""


def main():
    raise_limit()  # a terminal on macOS allows only 256 open files
    # Some tests run this program, too, and must not overwrite the file.
    path = os.environ.pop(results.VARIABLE, None) or os.devnull
    with TemporaryDirectory(prefix="uring-tests-") as scratch:
        _isolate(Path(scratch))
        try:
            options = _parse(sys.argv[1:])
        except UsageError as error:
            print(error, file=sys.stderr)
            return INCOMPLETE
        is_quick = sys.argv[1] == "quick"
        return _run(options, Path(scratch, "measurements"), Path(path).absolute(), is_quick)


def _isolate(scratch):
    """Keep the tests from reading or changing the user's settings, caches and clusters."""
    configuration = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    (scratch / "config").mkdir()
    (scratch / "config" / "pip").symlink_to(Path(configuration, "pip"))  # it may name an index
    os.environ["XDG_CONFIG_HOME"] = str(scratch / "config")
    os.environ["XDG_CACHE_HOME"] = str(scratch / "cache")
    os.environ["URING_UP_DIR"] = str(scratch / "up")
    os.environ[shared_folders.VARIABLE] = str(scratch / "shared")
    for name in SETTINGS.split():
        os.environ.pop(f"URING_{name}", None)


def _parse(words):
    """Return trial's options, with the names of the chosen tests."""
    if not words or words[0] not in (*PARTS, "named"):
        raise UsageError(f"Usage: python -m tests {'|'.join(PARTS)}|named [TRIAL'S ARGUMENTS]")
    part = words[0]
    arguments, requested = cases.translate(words[1:])
    os.environ[cases.VARIABLE] = " ".join(requested)
    os.environ[FEW_EXAMPLES_VARIABLE] = "1" if part == "quick" else ""
    configure_hypothesis()
    if part in PARTS:
        gc.disable()  # importing the tests creates many objects, but little garbage
        arguments += longest_first(test.id() for test in all_tests() if belongs_to(part, test))
        cache_characters()
        gc.freeze()
        gc.enable()
    options = trial.Options()
    options.parseOptions(arguments)
    return options


def _run(options, measurements, path, is_quick):
    """Do what ``trial.run`` does, which accepts only reporters that are installed as plugins."""
    measurements.touch()
    if options["jobs"]:
        os.environ[MEASUREMENTS_VARIABLE] = str(measurements)
    else:
        supervise_tests(measurements)
    trial._initialDebugSetup(options)
    suite = trial._getSuite(options)
    expected = suite.countTestCases()
    code = INCOMPLETE

    class Reporter(Recorder, options["reporter"]):
        def done(self):
            nonlocal code
            super().done()
            found = self.results(measurements)
            results.write(path, found)
            if is_quick and (lines := limit.report(found)):
                print(*lines, sep="\n")
            if not found or self.testsRun < expected:
                print(f"Only {self.testsRun} of {expected} tests ran.", file=sys.stderr)
                code = INCOMPLETE
            else:
                code = TESTS_FAILED if any(it.outcome == results.FAILED for it in found) else 0
            if options["jobs"] and not options["until-failure"]:
                _limit_exit(code)

    options["reporter"] = Reporter
    runner = trial._makeRunner(options)
    if options["until-failure"]:
        runner.runUntilFailure(suite)
    else:
        runner.run(suite)
    return code


def _limit_exit(code):
    """Do not wait forever for a worker that a leftover thread or process keeps from exiting."""
    from twisted.internet import reactor

    def give_up():
        print("A worker has not exited.  Look for it, and stop it.", file=sys.stderr, flush=True)
        os._exit(code)

    sys.stdout.flush()
    reactor.callLater(EXIT_SECONDS, give_up)
