"""The input of a trial's process, and the rows that it reports."""

from msgspec import Struct

FACTOR = 10


class Order(Struct, frozen=True):
    scenario: str
    size: int
    seed: int
    texts: list[str]
    """A row is selected if its name contains one of these."""
    directory: str
    node_pid: int
    port: int
    etcd_port: int


class Row(Struct, frozen=True):
    name: str
    is_constant: bool
    """Whether the step does the same work at every size, such as reading one key."""
    node_seconds: float
    client_seconds: float

    @property
    def seconds(self) -> float:
        return self.node_seconds + self.client_seconds
