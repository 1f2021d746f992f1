"""Recognizes the usual mistakes in a router's setup.

Any client can fake their symptoms.  So a mistake is only a notice in the worker's report, and never
an error in ``uring doctor`` or a health check.
"""

import math
from collections.abc import Callable
from http import HTTPStatus

from uring.core.recipes.routers import TROUBLESHOOTING
from uring.core.recipes.worker_reports import Notice, NoticeKind
from uring.utils.runtime.base import Log

KEYLESS_REQUESTS = 50
KEYLESS_PATHS = 10
COOKIELESS_FAILURES = 10
COOKIELESS_SECONDS = 300.0
"""How long a worker keeps warning that clients omit its cookie, after the last has failed."""


class Notices:
    """A worker's current hints at mistakes in its setup, which it logs and reports."""

    def __init__(self, log: Log, subject: str) -> None:
        self.current: dict[NoticeKind, Notice] = {}
        self._log = log
        self._subject = subject
        self._logged: set[tuple[NoticeKind, str]] = set()

    def add(self, kind: NoticeKind, text: str, detail: str = "", culprit: str = "") -> None:
        """Log a hint at a mistake in the setup, and put its ``text`` in the worker's report.

        :param detail: Further text, only for the log.
        :param culprit: The code or the worker at fault.  A hint is logged once for each value, and
            the values are remembered, so they must not come from a request.
        """
        self.current[kind] = Notice(kind, text)
        if (kind, culprit) not in self._logged:
            self._logged |= {(kind, culprit), (kind, "")}
            message = " ".join(filter(None, (self._subject, text, detail, "See", TROUBLESHOOTING)))
            self._log.warn("{message}", message=message)

    def remove(self, kind: NoticeKind) -> None:
        self.current.pop(kind, None)


class PatternCheck:
    """Detects a wrong ``key=`` pattern: many requests succeed, but none has ever had a key."""

    def __init__(self, notices: Notices) -> None:
        self.has_had_key = False
        """Whether any worker is known to have had a request with a key."""
        self._notices = notices
        self._successes = 0
        self._paths: set[int] = set()
        self._example = ""

    @property
    def is_collecting(self) -> bool:
        return not (self.has_had_key or self.is_suspicious)

    @property
    def is_suspicious(self) -> bool:
        is_in_use = self._successes >= KEYLESS_REQUESTS and len(self._paths) >= KEYLESS_PATHS
        return is_in_use and not self.has_had_key

    def note_keyless(self, path: str, status: int) -> None:
        if status < HTTPStatus.MULTIPLE_CHOICES:
            self._successes += 1
            if len(self._paths) < KEYLESS_PATHS:
                self._paths.add(hash(path))
                self._example = path[:100]

    def note_key(self) -> None:
        self.has_had_key = True
        self._notices.remove("pattern")

    def confirm(self) -> None:
        """Warn that the option ``key=`` matches no request.  Call it if no worker has had a key."""
        if self.is_suspicious:
            self._notices.add(
                "pattern",
                "has answered many requests on different paths, but no worker has had a key. "
                "Does the pattern in key= match your requests?",
                f"For example, it found no key in a request for {self._example!r}.",
            )


class CookieCheck:
    """Notices clients that fail because they do not return a ``SessionRouter``'s cookie."""

    def __init__(self, notices: Notices, seconds: Callable[[], float]) -> None:
        self.requests_with_cookie = 0
        self._notices = notices
        self._seconds = seconds
        self._failures = 0
        self._failed_at = -math.inf

    def note_cookieless(self, status: int) -> None:
        """Count a POST or a socket that lacked the session's cookie, if it has failed."""
        is_denied = status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        if status >= HTTPStatus.BAD_REQUEST and not is_denied:
            self._failures += 1
            self._failed_at = self._seconds()
            self.review()

    def review(self) -> None:
        is_current = self._seconds() < self._failed_at + COOKIELESS_SECONDS
        is_common = self._failures > self.requests_with_cookie
        if is_current and is_common and self._failures >= COOKIELESS_FAILURES:
            self._notices.add(
                "cookies",
                "gets POST requests or sockets without its cookie, and they fail. The clients "
                "probably keep no cookies, so they reach the wrong process. Enable cookies in "
                "them, or use header=, or a Router whose key is the session's ID. For a page in "
                'another site\'s frame, pass samesite="none".',
            )
        else:
            self._notices.remove("cookies")
