"""Reads the parameters of a program's function, without evaluating its annotations.

They can name a type that is defined later, or imported only for a type checker.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable, Sequence
from typing import Any


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    return inspect.signature(function, annotation_format=Format.STRING)


def accepts(function: Callable[..., Any], arguments: Sequence[object]) -> bool:
    signature = signature_of(function)
    try:
        signature.bind(*arguments)
    except TypeError:
        return False
    return True
