"""The TimerRun class: a timer's Run, whose ``data`` is converted to the set's ``data_type``."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Generic, NoReturn

from uring.client.data_types import UNTYPED, DataType
from uring.client.errors import InvalidValue
from uring.client.jobs.run import Run
from uring.client.values import Data


class TimerRun(Run, Generic[Data]):
    """The :class:`Run` of a timer.

    Annotate a job's argument as ``TimerRun[T]``, where ``T`` is the ``data_type`` of the timer set.
    """

    timer: str
    """The name of the timer."""
    data: Data
    """The ``data`` with which the timer was set."""
    _data_type: DataType = UNTYPED

    def _prepare(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        try:
            self.data = self._data_type.from_json(self.data)
        except InvalidValue as error:
            return partial(_fail, error)  # raise it later, inside the hooks that report failures
        return function


def _fail(error: InvalidValue, run: object) -> NoReturn:
    raise error
