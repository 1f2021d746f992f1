"""Converts the data of timers and items between the program's own type and plain JSON.

Start with ``data_type.py``.  It leaves pydantic's classes to ``pydantic_types.py``, and checks with
``round_trip.py`` that a value survives.  ``unknown_fields.py`` lets older code read newer data.
``nested_types.py`` looks inside generic types and aliases, and ``recursion.py`` refuses those that
have no end.
"""

from uring.client.data_types.data_type import UNTYPED, DataType

__all__ = ["UNTYPED", "DataType"]
