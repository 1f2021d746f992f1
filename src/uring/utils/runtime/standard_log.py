"""Sends the client's log messages to the standard ``logging`` module."""

import logging
from typing import Any

_logger = logging.getLogger("uring.client")


class StandardLog:
    """See :class:`uring.utils.runtime.base.Log`."""

    def debug(self, text: str, /, **fields: Any) -> None:
        _emit(logging.DEBUG, text, fields)

    def info(self, text: str, /, **fields: Any) -> None:
        _emit(logging.INFO, text, fields)

    def warn(self, text: str, /, **fields: Any) -> None:
        _emit(logging.WARNING, text, fields)

    def error(self, text: str, /, **fields: Any) -> None:
        _emit(logging.ERROR, text, fields)

    def failure(self, text: str, /, **fields: Any) -> None:
        _emit(logging.ERROR, text, fields, exc_info=True)


def _emit(level: int, text: str, fields: dict[str, Any], exc_info: bool = False) -> None:
    if _logger.isEnabledFor(level):
        extra = {name: value for name, value in fields.items() if name.startswith("uring_")}
        _logger.log(level, text.format(**fields), exc_info=exc_info, extra=extra, stacklevel=3)
