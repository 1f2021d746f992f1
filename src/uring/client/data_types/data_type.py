"""The ``data_type`` of a set of timers or items, which converts data to and from plain JSON."""

from collections.abc import Hashable
from functools import lru_cache
from typing import Any, cast

import msgspec
from attrs import frozen

from uring.client.data_types import pydantic_types
from uring.client.data_types.fields import is_model
from uring.client.data_types.nested_types import with_defaults
from uring.client.data_types.recursion import refuse_endless_types, refuse_recursive_aliases
from uring.client.data_types.round_trip import check_unchanged, has_same_type
from uring.client.data_types.unknown_fields import ignoring_unknown_fields
from uring.client.errors import InvalidType, InvalidValue

_SUPPORTED = "a dataclass, a TypedDict, or a class of attrs, msgspec or pydantic"


@frozen
class DataType:
    """Converts data for a set of timers or assignments.

    ``kind`` is the ``data_type`` that the user passed.  If it is None, data is not converted.
    """

    kind: Any = None

    def __attrs_post_init__(self) -> None:
        if self.kind is None:
            return
        try:
            _converter(self.kind)
        except Exception as error:  # an annotation is evaluated only now, and can raise anything
            raise InvalidType(f"cannot use {self.kind!r:.100} as data_type: {error}") from None

    @property
    def name(self) -> str:
        return self.kind.__name__ if isinstance(self.kind, type) else repr(self.kind)

    def to_json(self, value: Any) -> Any:
        """Return ``value`` as plain JSON, or raise InvalidType if it cannot be converted back."""
        if self.kind is None:
            return value
        converter = _converter(self.kind)
        try:
            plain = converter.dump(value)
            # Validate by converting back, because dataclasses and Structs do not check the types of
            # their fields on construction.
            restored = converter.load(plain)
        except (TypeError, ValueError, RecursionError, msgspec.MsgspecError) as error:
            raise InvalidType(f"data must be of type {self.name}: {error}") from None
        if not has_same_type(value, restored):
            raise InvalidType(f"data must be of type {self.name}, not {value!r:.100}")
        check_unchanged(value, restored, "data")
        return plain

    def from_json(self, plain: Any) -> Any:
        """Convert stored JSON to the user's type, or raise InvalidValue if it does not match."""
        if self.kind is None:
            return plain
        try:
            return _converter(self.kind).load(plain)
        except Exception as error:  # the program's validators may raise anything
            raise InvalidValue(f"the stored data does not fit {self.name}: {error}") from None

    def for_listing(self, plain: Any, error: str | None) -> tuple[Any, str | None]:
        """Return the (data, error) pair to show in a listing of timers or items.

        If the data does not match the user's type, it is returned as plain JSON, with an error.
        """
        try:
            return self.from_json(plain), error
        except InvalidValue as problem:
            return plain, error or str(problem)


UNTYPED = DataType()


@frozen
class _MsgspecConverter:
    """Converts with msgspec, which hands each pydantic model to pydantic.

    A pydantic dataclass is stored like any other dataclass.  pydantic's own format differs for
    aliases and bytes, so it would misread stored data.
    """

    kind: Any
    has_pydantic_dataclass: bool

    def dump(self, value: Any) -> Any:
        return msgspec.to_builtins(value, str_keys=True, enc_hook=self._dump_part)

    def load(self, plain: Any) -> Any:
        try:
            value = ignoring_unknown_fields(self._convert, plain)
        except msgspec.ValidationError:
            # The class's validators may accept more than its annotations, such as an older shape.
            if self.has_pydantic_dataclass and pydantic_types.supports(self.kind):
                return pydantic_types.Converter(self.kind).load(plain)
            raise
        if self.has_pydantic_dataclass:
            pydantic_types.validate_dataclasses(value)
        return value

    def _convert(self, plain: Any) -> Any:
        return msgspec.convert(plain, self.kind, str_keys=True, dec_hook=self._load_part)

    def _dump_part(self, value: Any) -> Any:
        if not self._is_for_pydantic(type(value)):
            raise TypeError(f"{type(value).__name__} cannot be stored as JSON")
        return pydantic_types.Converter(type(value)).dump(value)

    def _load_part(self, kind: Any, plain: Any) -> Any:
        if not self._is_for_pydantic(kind):
            raise TypeError(f"{kind!r} cannot be read from JSON")
        return pydantic_types.Converter(kind).load(plain)

    def _is_for_pydantic(self, kind: Any) -> bool:
        # A pydantic dataclass can have fields that only pydantic knows, such as a URL or a path.
        return is_model(kind) or (self.has_pydantic_dataclass and pydantic_types.supports(kind))


@lru_cache(maxsize=256)
def _converter(kind: Hashable) -> _MsgspecConverter | pydantic_types.Converter:
    """Return the converter for ``kind``, or raise TypeError if it is not supported.

    The result is cached, because the framework integrations repeat this check on every call.
    """
    from msgspec.inspect import CustomType, type_info

    kind = with_defaults(kind)
    classes = pydantic_types.classes_in(kind)
    for model in filter(is_model, classes):
        cast("Any", model).model_rebuild()  # raises if an annotation is still undefined
    refuse_endless_types(kind)
    try:
        refuse_recursive_aliases(kind)
        info = type_info(kind)
        if isinstance(info, CustomType) and not is_model(info.cls):
            raise TypeError(f"pass a type such as {_SUPPORTED}")
        msgspec.json.Decoder(kind)
    except TypeError, NameError:
        if classes and pydantic_types.supports(kind):  # such as a union of models
            return pydantic_types.Converter(kind)
        raise
    return _MsgspecConverter(kind, any(map(pydantic_types.is_dataclass, classes)))
