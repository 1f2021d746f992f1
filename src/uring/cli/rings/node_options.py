"""Parses the nodes, weights and zones in the options of ``uring ring plan``."""

import re
from typing import Any

WEIGHT_MAX = 65535
HTTP_PORT = 80
UNPRIVILEGED_PORT_MIN = 1024


def parse_node(text: str) -> dict[str, Any]:
    """Parse NAME, NAME:WEIGHT or NAME:WEIGHT:ZONE.  NAME may be enclosed in brackets."""
    if enclosed := re.fullmatch(r"\[(.+)\](:.*)?", text):
        name = enclosed[1]
        rest = (enclosed[2] or "").split(":", 2)[1:]
        may_be_host = name.count(":") > 1 and "]" not in name  # an IPv6 address
    else:
        name, *rest = text.split(":", 2)
        may_be_host = True
    node: dict[str, Any] = {"name": name}
    if rest:
        node["weight"] = _parse_weight(rest[0])
    if len(rest) > 1:
        node["zone"] = rest[1]
    if rest and may_be_host and _looks_like_address(name, node["weight"]):
        host = f"[{name}]" if enclosed else name
        raise ValueError(
            f"{rest[0]} could be a port or a weight; enclose the node's name in brackets: "
            f"'[{host}:{rest[0]}]' or '[{host}]:{rest[0]}'"
        )
    return node


def parse_assignment(text: str) -> tuple[str, str]:
    """Parse NAME=VALUE."""
    name, separator, value = text.partition("=")
    if not separator or not name:
        raise ValueError(f"{text!r} has no name; write NAME=VALUE")
    return name, value


def parse_named_weight(text: str) -> tuple[str, int]:
    name, value = parse_assignment(text)
    return name, _parse_weight(value)


def _parse_weight(text: str) -> int:
    if not text.isascii() or not text.isdecimal() or not 1 <= int(text) <= WEIGHT_MAX:
        raise ValueError(f"{text!r} is not a weight; use a number from 1 to {WEIGHT_MAX}")
    return int(text)


def _looks_like_address(name: str, number: int) -> bool:
    is_host = name == "localhost" or "." in name or ":" in name
    return number >= (HTTP_PORT if is_host else UNPRIVILEGED_PORT_MIN)
