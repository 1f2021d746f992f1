"""Logs in to etcd, and keeps the auth token that all of a channel's calls share."""

from collections.abc import Awaitable, Callable
from typing import Any

from uring.core.etcd_protocol import messages as m
from uring.errors import Unavailable
from uring.etcd_engine.address import Login
from uring.etcd_engine.grpc import errors
from uring.etcd_engine.grpc.errors import CallFailed, Kind, LoginFailed, Refusal
from uring.etcd_engine.grpc.methods import AUTHENTICATE, Method
from uring.utils.runtime.base import Runtime, Task

REFUSED_LOGIN_SECONDS = 1.0
"""How long to wait before retrying a rejected password, in seconds.

The wait protects etcd, which spends about 0.1 s on every password check.
"""
_HOW_TO_LOG_IN = (
    "name a user and the file of its password: etcd://NAME@HOST:PORT?password-file=FILE"
)

type Authenticate = Callable[[m.AuthenticateRequest], Awaitable[m.AuthenticateResponse]]


class Authenticator:
    """The constructor raises ValueError if the password file is unusable."""

    def __init__(self, login: Login | None, runtime: Runtime, authenticate: Authenticate) -> None:
        self.token: str | None = None if login else ""
        """The etcd auth token: None if a login is needed, and empty if no token is used."""
        self._login = login
        self._runtime = runtime
        self._authenticate = authenticate
        self._logging_in: Task[None] | None = None
        self._refused_until = 0.0
        self._is_closed = False
        if login is not None:
            login.read_password()

    async def close(self) -> None:
        self._is_closed = True
        if (task := self._logging_in) is not None:
            task.cancel()
            await task.wait()

    async def valid_token(self, limit: float) -> str:
        """Return the auth token, logging in if needed.  Concurrent callers share one login.

        Raise Unavailable if the login fails, or takes longer than ``limit`` seconds.
        """
        while self.token is None:
            self._require_open()
            task = self._logging_in
            if task is None or (task.is_done and self._runtime.seconds() >= self._refused_until):
                task = self._logging_in = self._runtime.start(self._log_in())
            if not await task.wait(limit):
                raise Unavailable("etcd has not answered the login in time")
            self._require_open()
            errors.raise_shared_error(task)
        return self.token

    def forget(self, token: str) -> None:
        """Discard a token that etcd has rejected, unless a newer one has already replaced it."""
        if self._login is not None and self.token == token:
            self.token = None

    def would_help(self, failure: CallFailed, token: str, method: Method[Any]) -> bool:
        """Return whether a call that failed with ``token`` could succeed after a login.

        Raise LoginFailed if etcd requires a login, but the address names no user.
        """
        if failure.kind is Kind.NEEDS_LOGIN and self._login is None:
            raise LoginFailed(f"etcd requires a login ({failure}); {_HOW_TO_LOG_IN}")
        # Without an auth token, etcd takes the user from the client certificate's Common Name.
        # That user may lack a permission which the user in the address has.
        is_anonymous = self._login is not None and not token and method is not AUTHENTICATE
        is_denied = is_anonymous and errors.PERMISSION_DENIED in str(failure)
        return failure.kind is Kind.NEEDS_LOGIN or is_denied

    def _require_open(self) -> None:
        if self._is_closed:
            raise Unavailable(errors.CLOSED)

    async def _log_in(self) -> None:
        assert self._login is not None
        try:
            request = m.AuthenticateRequest(
                name=self._login.name, password=self._login.read_password()
            )
            self.token = (await self._authenticate(request)).token
        except (Refusal, ValueError) as problem:
            if errors.LOGIN_IS_OFF in str(problem):
                # Authentication is disabled in etcd, so send no token until etcd asks for one.
                self.token = ""
                return
            self._refused_until = self._runtime.seconds() + REFUSED_LOGIN_SECONDS
            raise LoginFailed(f"{self._login.name!r} cannot log in to etcd: {problem}") from None
