"""Call dispatch that is shared by the gRPC and JSON transports."""

from collections.abc import Callable
from functools import partial
from typing import Any

from google.protobuf.message import Message
from twisted.internet.defer import CancelledError

from uring.core.engine.interface import Engine
from uring.core.engine.requests import until_served
from uring.errors import NoLeader
from uring.server.api.etcd.auth import Login
from uring.server.api.etcd.errors import NO_LEADER, translate
from uring.server.api.etcd.large_responses import LargeResponse
from uring.server.api.etcd.method_table import Method
from uring.server.api.etcd.ranges import LargeRange
from uring.server.api.etcd.streams import Receiver, Stream

ELECTION_SECONDS = 2.0
"""How long a call waits for a leader to be elected before it fails.  A client whose own timeout is
shorter gives up first and tries another node."""


async def _catch_up(login: Login, token: str, method: Method) -> None:
    """Wait until this node knows the latest tokens, unless ``method`` works without a quorum.

    Catching up needs a quorum, so a call that only concerns this node skips the wait.  Such a call
    is authenticated with the tokens that the node already has, unless they would reject it.
    """
    authenticator = login.authenticator
    engine = authenticator.engine
    is_local = (
        method.is_local and engine.is_member and engine.position().node_id in engine.members()
    )
    is_doubtful = authenticator.needs_token and authenticator.may_be_new(token, login.transport)
    if not method.is_public and (is_doubtful or not is_local):
        await login.catch_up(token)


def _engine(login: Login, token: str, method: Method) -> Engine:
    return login.authenticator.engine if method.is_public else login.engine(token)


async def respond(
    login: Login, token: str, method: Method, request: Any, is_waiting: Callable[[float], bool]
) -> Message | LargeResponse | LargeRange:
    """Execute one request and return its response.  Any failure is raised as an EtcdError.

    A request that fails because there is no leader has had no effect, so it is retried for up to
    ELECTION_SECONDS.  The server does the retrying because etcd clients don't retry writes.
    ``is_waiting`` takes the elapsed seconds and returns whether the client still wants the
    response.
    """
    clock = login.authenticator.clock
    began = clock.seconds()
    while True:
        try:
            await _catch_up(login, request.password if method.call is None else token, method)
            if method.call is None:
                return login.authenticate(request)
            engine = _engine(login, token, method)
            if method.scans:
                return await method.call(
                    engine, request, lambda: is_waiting(clock.seconds() - began)
                )
            return await method.call(engine, request)
        except CancelledError:
            raise  # the client has disconnected
        except NoLeader as error:
            if method.changes_members or clock.seconds() - began >= ELECTION_SECONDS:
                raise translate(error) from None
        except Exception as error:
            raise translate(error) from None
        await login.authenticator.engine.access.next_update()
        if not is_waiting(clock.seconds() - began):
            raise NO_LEADER


async def open_stream(login: Login, token: str, method: Method, stream: Stream) -> Receiver:
    """Start a call that streams responses, such as Watch.  Failures are raised as EtcdError."""
    try:
        catch_up = partial(_catch_up, login, token, method)
        await until_served(login.authenticator.engine, catch_up, stream.needs_leader)
        assert method.open is not None
        return method.open(_engine(login, token, method), stream)
    except CancelledError:
        raise  # the client has disconnected
    except Exception as error:
        raise translate(error) from None


def receive(receiver: Receiver, stream: Stream, request: Any) -> None:
    """Pass a request to ``receiver``.  If that raises an error, close the stream with it."""
    try:
        receiver.received(request)
    except Exception as error:
        receiver.closed()
        stream.end(translate(error))
