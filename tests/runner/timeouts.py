"""Decides whether a test has failed only because a wait timed out, so that CI may retry it."""

from subprocess import TimeoutExpired

from twisted.python.failure import Failure
from twisted.trial.reporter import TestResultDecorator
from twisted.trial.util import DirtyReactorAggregateError

from tests.support.leftovers import LeftBehind
from tests.support.waiting import TimedOut

_TIMEOUTS = (TimedOut, TimeoutExpired)
_AFTEREFFECTS = (DirtyReactorAggregateError, LeftBehind)
"""A test that ends early can cause these, too."""


def as_failure(error):
    """Convert an argument of ``addError``, which can also be the result of ``sys.exc_info``."""
    return error if isinstance(error, Failure) else Failure(error[1], error[0], error[2])


class TimeoutDetector(TestResultDecorator):
    """Wraps the reporter for one test."""

    def __init__(self, reporter):
        super().__init__(reporter)
        self._errors = []

    def addFailure(self, test, error):
        self._errors.append(as_failure(error).value)
        super().addFailure(test, error)

    def addError(self, test, error):
        self._errors.append(as_failure(error).value)
        super().addError(test, error)

    @property
    def timed_out(self):
        causes = [each for each in self._errors if not isinstance(each, _AFTEREFFECTS)]
        return bool(causes) and all(map(_is_timeout, causes))


def _is_timeout(error):
    if not isinstance(error, _TIMEOUTS):
        return False
    # A timeout in a "finally" block must not hide the failure that has led there.
    return error.__context__ is None or error.__suppress_context__ or _is_timeout(error.__context__)
