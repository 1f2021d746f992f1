"""Formats each log event as one line of JSON or text.

Events may contain text supplied by clients.  Control characters are escaped so that a client can't
forge log lines or move a terminal's cursor.
"""

import json
import math
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any

from twisted.logger import (
    LogBeginner,
    LogEvent,
    formatEvent,
    globalLogBeginner,
)
from twisted.python import log as legacy_log
from twisted.python.failure import Failure

from uring.utils.inputs.escaping import one_line
from uring.utils.reactor.log_files import file_observer, is_terminal

_OWN = ("time", "level", "system", "message", "traceback")
_LEGACY = frozenset(
    {*("isError", "format", "why", "failure", "printed", "logLevel"), "time", "system", "message"}
)
_DEPTH_MAX = 6
"""The maximum nesting depth of a field in a JSON log line.  Deeper values are converted
to strings."""


def _json_safe(value: Any, depth: int = 0) -> Any:
    """Convert ``value`` to JSON-serializable types, falling back to a string."""
    if value is None or isinstance(value, bool | int | str):
        return value
    if isinstance(value, float):
        return value if math.isfinite(value) else str(value)
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).decode("utf-8", "backslashreplace")
    if depth < _DEPTH_MAX and isinstance(value, Mapping):
        return {_text(key): _json_safe(item, depth + 1) for key, item in value.items()}
    if depth < _DEPTH_MAX and isinstance(value, list | tuple | set | frozenset):
        return [_json_safe(item, depth + 1) for item in value]
    return _text(value)


def _text(value: Any) -> str:
    """Return ``value`` as text.  Never raises, even if ``__str__`` does."""
    try:
        return str(value)
    except Exception:
        return f"<{type(value).__name__}>"


def _entry(event: LogEvent) -> dict[str, str]:
    """Return the fields that every event has, and the traceback if there is one."""
    level = event.get("log_level")
    failure = event.get("log_failure")
    time = datetime.fromtimestamp(event.get("log_time", 0.0), UTC)
    entry = {
        "time": time.isoformat(timespec="microseconds"),
        "level": "info" if level is None else str(level.name),
        "system": _text(event.get("log_system") or event.get("log_namespace") or "-"),
        "message": formatEvent(event),
    }
    if isinstance(failure, Failure):
        entry["traceback"] = failure.getTraceback()
    return entry


def json_line(event: LogEvent) -> str:
    """Return ``event`` as an ASCII-only JSON object followed by a newline."""
    entry: dict[str, Any] = _entry(event)
    for name, value in event.items():
        if not (name.startswith("log_") or ("log_legacy" in event and name in _LEGACY)):
            entry[f"{name}_" if name in _OWN else name] = _json_safe(value)
    # The standard json module is used instead of msgspec because it escapes all non-ASCII
    # characters, and accepts the lone surrogates that can occur in file names.
    return json.dumps(entry, ensure_ascii=True, allow_nan=False) + "\n"


def text_line(event: LogEvent) -> str:
    """Return ``event`` as one line of text, followed by an indented traceback."""
    entry = _entry(event)
    system = one_line(entry["system"])
    message = one_line(entry["message"])
    line = f"{entry['time']} [{system}#{entry['level']}] {message}\n"
    traceback = entry.get("traceback", "").splitlines()
    return line + "".join(f"\t{one_line(part)}\n" for part in traceback)


def install(json: bool | None, beginner: LogBeginner = globalLogBeginner) -> None:
    """Make ``twist`` or ``twistd`` log in uring's format.  Call this from makeService.

    If ``json`` is None, the format is text on a terminal and JSON otherwise.

    ``twist`` and ``twistd`` start logging after makeService returns, with a log observer that a
    plugin can't replace.  This function therefore patches ``beginLoggingTo`` to intercept that
    observer and change its format.  The log file, rotation and level stay as configured.
    """
    begin = beginner.beginLoggingTo

    def begin_with_format(observers: Iterable[Any], *args: Any, **kwargs: Any) -> None:
        beginner.beginLoggingTo = begin  # type: ignore[method-assign]
        observers = list(observers)
        for observer in observers:
            _set_format(observer, json)
        begin(observers, *args, **kwargs)

    beginner.beginLoggingTo = begin_with_format  # type: ignore[method-assign,assignment]


def _set_format(observer: Any, json: bool | None) -> None:
    """Set the format of ``observer`` if it writes to a file."""
    if (writer := file_observer(observer)) is not None:
        is_json = not is_terminal(writer) if json is None else json
        line = json_line if is_json else text_line
        writer.formatEvent = lambda event: None if _is_about_plugin_cache(event) else line(event)


def _is_about_plugin_cache(event: LogEvent) -> bool:
    """Twisted works without its cache, and a node should be unable to change its installation."""
    return str(event.get("format")).startswith("Unable to write to plugin cache")


def disable_contexts() -> None:
    """Stop the reactor from creating a legacy logging context for every event it handles.

    Each context costs seven function calls, and uring doesn't need the contexts because it doesn't
    use Twisted's legacy logging API.
    """
    legacy_log.callWithLogger = _call_without_context


def _call_without_context(logger: object, func: Any, *args: Any, **kw: Any) -> Any:
    try:
        return func(*args, **kw)
    except KeyboardInterrupt:
        raise
    except BaseException:
        return legacy_log.err()
