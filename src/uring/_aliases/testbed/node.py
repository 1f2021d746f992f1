"""An alias of :mod:`uring.testing.node`."""

from uring.testing.node import UringNode, fresh_node

__all__ = ["UringNode", "fresh_node"]
