"""Orders the members of the clients in the reference, so that the everyday ones come first."""

import re
from pkgutil import resolve_name

from uring.client.base import BaseClient
from uring.client.cluster_calls import ClusterCalls
from uring.client.key_calls import KeyCalls

ADMINISTRATIVE = ("backup", "address", "move_on", "witness", "connect_websocket")
"""Besides those of ClusterCalls."""
ALIASES = ("look", "store", "remove", "register")


def ordered_members(client: type) -> list[str]:
    """Return the public names: recipes, keys, administration, and finally the old aliases."""
    last = [
        *(name for name in vars(ClusterCalls) if name not in ALIASES),
        *ADMINISTRATIVE,
        *ALIASES,
    ]
    first = [name for name in (*vars(BaseClient), *vars(KeyCalls)) if name not in last]
    return [name for name in first + last if name[0] != "_" and hasattr(client, name)]


def with_ordered_members(page: str) -> str:
    """Give each client that is documented with its inherited members an explicit list of them."""

    def add_list(found: re.Match[str]) -> str:
        return f"{found[0]}   :members: {', '.join(ordered_members(resolve_name(found[1])))}\n"

    return re.sub(r"autoclass:: (\S+\.Client)\n   :inherited-members:\n", add_list, page)
