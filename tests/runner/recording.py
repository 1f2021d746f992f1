"""Collects the outcomes that trial reports, and the measurements of ``supervision.py``."""

import json

from twisted.python.failure import Failure

from tests.runner.results import FAILED, PASSED, SKIPPED, Result
from tests.runner.timeouts import as_failure


class Recorder:
    """A mixin for any of trial's reporters."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._results = {}

    def addSuccess(self, test):
        super().addSuccess(test)
        self._record(test, PASSED)

    def addExpectedFailure(self, test, error, todo=None):
        super().addExpectedFailure(test, error, todo)
        self._record(test, PASSED)

    def addSkip(self, test, reason):
        super().addSkip(test, reason)
        self._record(test, SKIPPED, str(reason))

    def addFailure(self, test, error):
        super().addFailure(test, error)
        self._record_failure(test, error)

    def addError(self, test, error):
        super().addError(test, error)
        self._record_failure(test, error)

    def addUnexpectedSuccess(self, test, todo=None):
        super().addUnexpectedSuccess(test, todo)
        self._record_failure(test, Failure(AssertionError("the test was expected to fail")))

    def _record(self, test, outcome, details=""):
        return self._results.setdefault(test.id(), Result(test.id(), outcome, details))

    def _record_failure(self, test, error):
        result = self._record(test, FAILED)
        result.outcome = FAILED
        result.details += as_failure(error).getTraceback()

    def results(self, measurements):
        """Return the results, with the measurements in that file."""
        for measurement in map(json.loads, measurements.read_text().splitlines()):
            if result := self._results.get(measurement["name"]):
                vars(result).update(measurement)
        return list(self._results.values())
