"""Names the quick tests that need too much CPU time.  It depends on the machine, so none fails."""

from tests.runner.results import Result

LIMIT_SECONDS = 0.3
TESTS_SHOWN = 5


def report(results: list[Result]) -> list[str]:
    """Return the lines to print.  There are none if all tests have kept the limit."""
    times = [(each.own_cpu_seconds or 0, each.name) for each in results]
    over = sorted((each for each in times if each[0] > LIMIT_SECONDS), reverse=True)
    if not over:
        return []
    lines = [f"Quick tests above {LIMIT_SECONDS} CPU s; make them cheaper, or mark them @slow:"]
    lines += [f"{seconds:6.2f}  {name}" for seconds, name in over[:TESTS_SHOWN]]
    if len(over) > TESTS_SHOWN:
        lines.append(f"        and {len(over) - TESTS_SHOWN} more")
    return lines
