"""An application's own type, for tests of typed data."""

from dataclasses import dataclass


@dataclass
class Hook:
    tenant: int
    url: str = ""
