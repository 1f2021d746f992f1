"""Makes a test for each of several names, so that each one fails by itself."""

import re
from functools import partial


class _Tests:
    def __init__(self, names, check):
        self._names = names
        self._check = check

    def __set_name__(self, owner, title):
        for name in self._names:
            suffix = "_".join(re.findall(r"\w+", name))
            setattr(owner, f"test_{title}_{suffix}", self._test(name))

    def _test(self, name):
        return lambda case: self._check(case, name)


def for_each(names):
    """Decorate a test case's method that takes one of ``names``."""
    return partial(_Tests, names)
