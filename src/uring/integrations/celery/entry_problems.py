"""Reports the entries that beat fails to send or store as a health problem."""

from collections.abc import Container

from uring.client.internal import context_of
from uring.client.problems import Problem
from uring.client.workers.error_text import describe_error
from uring.integrations.celery.configuration import Configuration


def subject(configuration: Configuration) -> str:
    return f"Celery beat for {configuration.prefix!r}"


class EntryProblems:
    """Combines the errors of all failing entries into a single health problem.

    Thousands of entries can fail for the same reason, so only the first error and a count are
    shown.

    :param failure: What beat fails to do with an entry, such as "cannot send the periodic task".
    """

    def __init__(self, configuration: Configuration, failure: str, grace: float = 0.0) -> None:
        self._problem = Problem(context_of(configuration.client), subject(configuration), grace)
        self._failure = failure
        self._errors: dict[str, str | None] = {}

    def __bool__(self) -> bool:
        return bool(self._errors)

    def report(self, name: str, error: Exception) -> None:
        self._errors[name] = describe_error(error)
        self._publish()

    def resolve(self, name: str) -> None:
        if self._errors.pop(name, None) is not None:
            self._publish()

    def keep_only(self, names: Container[str]) -> None:
        self._errors = {name: error for name, error in self._errors.items() if name in names}
        self._publish()

    def _publish(self) -> None:
        if not self._errors:
            self._problem.resolve()
            return
        name, error = next(iter(self._errors.items()))
        others = f" and {len(self._errors) - 1} more" if len(self._errors) > 1 else ""
        self._problem.report(f"{self._failure} {name!r}{others}: {error}")
