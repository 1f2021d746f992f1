"""A client's access token, which may come from a file that is replaced while the client runs."""

from contextlib import suppress
from typing import NamedTuple

from uring.client.transport.requests import authorization
from uring.utils.inputs.token_files import read_token


class TokenSource(NamedTuple):
    token: str | None = None
    file: str | None = None
    """The file that ``token`` was read from, if any."""

    def __repr__(self) -> str:
        """Hide the token, because error trackers record the variables of a traceback."""
        return f"TokenSource(token={self.token and '***'!r}, file={self.file!r})"

    def headers(self) -> dict[str, str]:
        """Return the Authorization header for the token that the file has now."""
        if self.file is not None:
            with suppress(ValueError):  # the file may be missing or empty while it is replaced
                return authorization(read_token(self.file, self.file))
        return authorization(self.token)
