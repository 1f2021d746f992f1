"""Authentication for the etcd API.

uring has tokens instead of users.  A client logs in with any user name and a uring token as the
password.  The node returns that uring token as etcd's auth token, which the client then sends with
every call.  A client that sends no token gets the role that is assigned to its TLS certificate.
"""

from typing import Any

from attrs import define

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol import messages as m
from uring.errors import Unauthorized
from uring.request_handlers.auth.authorization import Guard
from uring.server.api.authentication import Authenticator, certificate_name
from uring.server.api.etcd import errors
from uring.server.api.etcd.response_header import header


@define(eq=False)
class Login:
    """Authenticates the calls from one client address and looks up their permissions."""

    authenticator: Authenticator
    address: str
    transport: Any = None
    """The connection's transport, which provides the client certificate if there is one."""

    def can_check(self, token: str) -> bool:
        """Return whether this node can judge the client without catching up first."""
        is_current = self.authenticator.engine.is_current()
        return is_current and not self.authenticator.may_be_new(token, self.transport)

    async def catch_up(self, token: str) -> None:
        """Wait for this node to catch up with the cluster, if its list of tokens may be stale.

        Raises Unavailable if the node can't catch up, for example because there is no leader.
        """
        if not self.can_check(token):
            await self.authenticator.engine.catch_up()

    def engine(self, token: str) -> Guard:
        """Return the engine restricted to ``token``'s permissions.

        Raises EtcdError if credentials are required but missing, or UringError if the token is
        invalid or can't be verified.
        """
        if not self.authenticator.engine.access.required:
            guard = self.authenticator.anonymous.guard
            if isinstance(refusal := guard.check_token(), Unauthorized):
                # etcd's "invalid auth token" would not say how to go on.
                raise errors.EtcdError(m.Code.UNAUTHENTICATED, str(refusal))
            if refusal is not None:
                raise refusal
            return guard
        if token:
            return self.authenticator.authenticate(token, self.address).guard
        routes = self.authenticator.authenticate_certificate(certificate_name(self.transport))
        if routes is self.authenticator.anonymous:
            raise errors.NO_USER
        return routes.guard

    def authenticate(self, request: m.AuthenticateRequest) -> m.AuthenticateResponse:
        """Verify the password, which is a uring token, and return it as the auth token.

        Raises EtcdError if the login is rejected, or UringError if the token can't be verified now.
        """
        engine = self.authenticator.engine
        if not engine.access.required:
            raise errors.AUTH_NOT_ENABLED
        if not request.name:
            raise errors.NO_USER
        try:
            self.authenticator.authenticate(request.password, self.address)
        except Unauthorized:
            raise errors.WRONG_PASSWORD from None
        return m.AuthenticateResponse(header=header(engine), token=request.password)


async def status(engine: Engine, request: m.Empty) -> m.AuthStatusResponse:
    access = engine.access
    return m.AuthStatusResponse(
        header=header(engine), enabled=access.required, authRevision=max(1, access.revision)
    )
