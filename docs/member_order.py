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
    """List the members of each client one by one, because autodoc sorts inherited ones by name."""

    def list_members(found: re.Match[str]) -> str:
        client = resolve_name(found[1])
        lines = [f"autoclass:: {found[1]}", "   :no-members:", ""]
        for name in ordered_members(client):
            kind = "property" if isinstance(getattr(client, name), property) else "method"
            lines.append(f"   .. auto{kind}:: {name}")
        return "\n".join([*lines, "", ""])

    return re.sub(r"autoclass:: (\S+\.Client)\n   :inherited-members:\n", list_members, page)
