"""Expands shorthands in cron expressions, and warns about common mistakes."""

from __future__ import annotations

import re
from functools import lru_cache

from uring.utils.runtime.standard_log import StandardLog

_NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELD_SIZES = {"second": 60, "minute": 60, "hour": 24, "day": 31, "month": 12, "weekday": 7}
_RANGE_TO_SUNDAY = re.compile(r"(?i)\b(MON|TUE|WED|THU|FRI|SAT|[1-7])-(?:SUN|0)\b")


def normalize(cron: str) -> str:
    """Rewrite ``cron`` as an equivalent expression that older uring releases also understand."""
    *others, weekdays = cron.split() or [""]
    expression = " ".join([*others, _RANGE_TO_SUNDAY.sub(r"\1-7", weekdays)])
    return _NICKNAMES.get(expression.lower(), expression)


@lru_cache(maxsize=256)  # warn once per expression, however many timers use it
def warn_of_pitfalls(cron: str) -> None:
    fields = cron.split()
    log = StandardLog()
    for (unit, size), field in zip(reversed(_FIELD_SIZES.items()), reversed(fields), strict=False):
        if any(int(step) > size for step in re.findall(r"/(\d+)", field)):
            log.warn(
                "in the cron expression {cron!r}, the step in {field!r} is larger than the {unit} "
                "field, so it matches only the first {unit}; use every= for a longer interval",
                cron=cron,
                field=field,
                unit=unit,
            )
    if len(fields) == len(_FIELD_SIZES) and fields[0] == "*" and set(fields) != {"*"}:
        log.warn(
            "the cron expression {cron!r} is due every second of the minutes that it matches, "
            "because the first of six fields is the seconds; use five fields to run once a minute",
            cron=cron,
        )
