"""Sends requests through the treq client that was passed as ``Client(http=...)``."""

from collections.abc import Callable, Mapping
from typing import Any

import treq
from OpenSSL import SSL
from service_identity import VerificationError
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.error import ConnectError, DNSLookupError

from uring.utils.runtime.endpoints import SECURE
from uring.utils.runtime.errors import TlsFailed, refuses_certificate, tls_failed, unreachable
from uring.utils.runtime.network import NoResponse, Response
from uring.utils.runtime.twisted_network import cancellable


class TreqClient:
    """Adapts a treq client to the :class:`uring.utils.runtime.network.Http` interface."""

    def __init__(self, reactor: Any, http: Any) -> None:
        self._reactor = reactor
        self._http = http

    async def request(
        self,
        endpoint: str,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes | None,
        limit: float,
        write: Callable[[bytes], object] | None = None,
    ) -> Response:
        failure: Exception | None = None

        def fail(error: Exception) -> None:
            nonlocal failure
            failure = error
            running.cancel()

        def received(chunk: bytes) -> None:
            if write is None or not timer.active():  # the request has already finished
                raise CancelledError  # makes treq close the connection
            timer.reset(limit)
            try:
                write(chunk)
            except Exception as error:
                fail(error)

        def read(response: Any) -> Any:
            is_streamed = write is not None and response.code == 200
            return treq.collect(response, received) if is_streamed else treq.content(response)

        late = NoResponse(f"no answer from {endpoint} in {limit:.3g} s")
        timer = self._reactor.callLater(limit, fail, late)
        running = Deferred.fromCoroutine(
            self._exchange(endpoint, method, target, read, headers=headers, data=body)
        )
        try:
            return await running
        except CancelledError:
            raise failure or CancelledError from None
        finally:
            if timer.active():
                timer.cancel()

    async def _exchange(
        self, endpoint: str, method: str, target: str, read: Callable[[Any], Any], **options: Any
    ) -> Response:
        """Send a request, and call ``read(response)`` to get the response body."""
        scheme = "" if endpoint.startswith(SECURE) else "http://"
        url = f"{scheme}{endpoint}{target}".encode("ascii")
        try:
            sending = self._http.request(method, url, unbuffered=True, **options)
            response = await cancellable(sending)
            received = response.headers.getAllRawHeaders()
            headers = {name.lower(): values[0] for name, values in received if values}
            return Response(response.code, await cancellable(read(response)) or b"", headers)
        except CancelledError:
            raise
        except (ConnectError, DNSLookupError) as error:
            raise _tls_failure(endpoint, error) or unreachable(endpoint, error) from error
        except Exception as error:
            why = f"the connection to {endpoint} was lost ({type(error).__name__}: {error})"
            raise _tls_failure(endpoint, error) or NoResponse(why) from error


def _tls_failure(endpoint: str, cause: BaseException) -> TlsFailed | None:
    """Return a TlsFailed error if ``cause`` is a failed TLS handshake, and otherwise None.

    A failed handshake means that the request was never sent.
    """
    reasons = getattr(cause, "reasons", ())
    for value in [cause, *(reason.value for reason in reasons)]:
        if isinstance(value, VerificationError):
            return tls_failed(endpoint, "name mismatch")
        if isinstance(value, SSL.Error) and value.args and isinstance(value.args[0], list):
            text = ", ".join(str(each[2]) for each in value.args[0])
            is_refused = refuses_certificate(text)
            if is_refused or "wrong version number" in text or "certificate verify failed" in text:
                return tls_failed(endpoint, text)
    return None
