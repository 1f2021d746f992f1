"""The implementation of the :meth:`uring.client.Client.locked` decorator."""

import inspect
import re
from collections.abc import Callable, Iterator
from functools import wraps
from string import Formatter
from typing import Any

from uring.client.errors import InvalidType, InvalidValue
from uring.client.signatures import signature_of
from uring.core.recipes.argument_checks import check_text


def decorator(name: str, lock: Callable[[str], Any], is_blocking: bool) -> Callable[[Any], Any]:
    """Return a decorator that holds a lock during each call to the decorated function.

    Each call fills in the fields of ``name`` from its arguments, and passes the result to ``lock``.
    """
    if callable(name):
        raise InvalidType('locked needs the name of the lock, as in @client.locked("jobs")')
    template = NameTemplate(check_text("the name", name))
    lock(template.example)  # validates the name and options early, without sending a request

    def decorate(function: Any) -> Any:
        if isinstance(function, staticmethod | classmethod):
            return type(function)(decorate(function.__func__))
        _check_kind(function, is_blocking)
        name_of = template.for_function(function)

        def call(*args: Any, **kwargs: Any) -> Any:
            with lock(name_of(args, kwargs)):
                result = function(*args, **kwargs)
                # Reject a coroutine, because it would run after the lock is released.
                if inspect.iscoroutine(result):
                    result.close()
                    raise InvalidType(f"{function!r} must not return a coroutine")
                return result

        async def await_call(*args: Any, **kwargs: Any) -> Any:
            async with lock(name_of(args, kwargs)):
                return await function(*args, **kwargs)

        return wraps(function)(call if is_blocking else await_call)

    return decorate


class NameTemplate:
    """A lock name with ``str.format`` fields that refer to a function's parameters."""

    def __init__(self, text: str) -> None:
        self._text = text
        try:
            self._parameters = {re.split(r"[.\[]", each)[0] for each in _fields(text)}
        except ValueError as error:
            raise InvalidValue(f"{text!r}: {error}; write {{{{ and }}}} for braces") from None
        parts = Formatter().parse(text)
        self.example = "".join(start + "x" * (field is not None) for start, field, _, _ in parts)

    def for_function(self, function: Any) -> Callable[[tuple[Any, ...], dict[str, Any]], str]:
        """Return a callable that builds the lock name from the arguments passed to ``function``."""
        if not self._parameters:
            return lambda args, kwargs: self.example
        signature = signature_of(function)
        for unknown in sorted(self._parameters - signature.parameters.keys()):
            raise InvalidValue(
                f"{self._text!r}: the field {{{unknown}}} is not a parameter of "
                f"{getattr(function, '__name__', function)}({', '.join(signature.parameters)})"
            )

        def fill(args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
            bound = signature.bind(*args, **kwargs)
            bound.apply_defaults()
            return _NameFormatter().vformat(self._text, (), bound.arguments)

        return fill


class _NameFormatter(Formatter):
    def format_field(self, value: Any, format_spec: str) -> Any:
        text = super().format_field(value, format_spec)
        # The default repr contains a memory address, so each process would use a different lock.
        if text == object.__repr__(value):
            raise InvalidValue(
                f"{text} cannot name a lock, because it contains a memory address; use an "
                "attribute, as in {customer.id}"
            )
        return text


def _fields(text: str) -> Iterator[str]:
    for _, field, format_spec, conversion in Formatter().parse(text):
        if field is not None:
            Formatter().convert_field("", conversion)
            yield field
            yield from _fields(format_spec or "")


def _check_kind(function: Any, is_blocking: bool) -> None:
    if not callable(function) or isinstance(function, type):
        raise InvalidType(f"locked decorates a function, not {function!r}")
    inner = inspect.unwrap(function)  # decorators such as @contextmanager can hide a generator
    if inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):
        raise InvalidType(
            f"{function!r} is a generator, which would run after the lock is released; use `with "
            "client.lock()` inside it"
        )
    if is_blocking and inspect.iscoroutinefunction(function):
        raise InvalidType(f"{function!r} is `async def`; lock it with uring.client.asyncio")
    is_async = any(map(inspect.iscoroutinefunction, (function, inner)))
    if not is_blocking and not is_async:
        raise InvalidType(f"{function!r} is not `async def`; lock it with uring.client.sync")
