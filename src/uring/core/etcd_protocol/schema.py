"""Builds the protobuf package's classes from annotated ones, so that no code is generated."""

from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import TYPE_CHECKING, Any, NoReturn, get_args, get_origin, get_type_hints

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

if TYPE_CHECKING:

    class _Base(Message):
        def __init__(self, **fields: Any) -> None: ...

else:
    _Base = object

type Unsigned = int
type Unsigned32 = int

_SCALARS: dict[object, Any] = {
    int: Field.TYPE_INT64,
    Unsigned: Field.TYPE_UINT64,
    Unsigned32: Field.TYPE_UINT32,
    bool: Field.TYPE_BOOL,
    bytes: Field.TYPE_BYTES,
    str: Field.TYPE_STRING,
}


class Declaration(_Base):
    """A proto3 message, whose annotations are its fields.

    Fields are numbered by their position, from 1, unless a dict ``numbers`` in the class has them.
    """


class Enum(IntEnum):
    """A proto3 enum.  A decoded field can hold any number, so convert it to this class."""

    @classmethod
    def _missing_(cls, value: object) -> NoReturn:
        known = ", ".join(f"{each.name} ({each})" for each in cls)
        raise DecodeError(f"{value} is not a valid {cls.__name__}; use one of {known}")


def message_classes(namespace: Mapping[str, Any]) -> dict[str, type]:
    """Return a protobuf class for each declaration in ``namespace``, by name."""
    file = FileDescriptorProto(name="etcd.proto", package="etcd", syntax="proto3")
    for each in namespace.values():
        if isinstance(each, type) and issubclass(each, Declaration) and each is not Declaration:
            _describe(each, file.message_type.add(name=each.__name__))
    # In the default pool, the names could collide with those of another package in the process.
    described = DescriptorPool().AddSerializedFile(file.SerializeToString())
    return {name: GetMessageClass(each) for name, each in described.message_types_by_name.items()}


def _describe(declaration: type, message: DescriptorProto) -> None:
    numbers = getattr(declaration, "numbers", {})
    for place, (name, kind) in enumerate(get_type_hints(declaration).items(), 1):
        field = message.field.add(name=name, number=numbers.get(name, place))
        field.label = Field.LABEL_OPTIONAL
        if get_origin(kind) is Sequence:
            field.label = Field.LABEL_REPEATED
            (kind,) = get_args(kind)
        if kind in _SCALARS:
            field.type = _SCALARS[kind]
        elif issubclass(kind, Enum):
            # The enum is nested, because its values share the scope that it is in.
            values = [{"name": each.name, "number": each.value} for each in kind]
            message.enum_type.add(name=kind.__name__, value=values)
            field.type = Field.TYPE_ENUM
            field.type_name = f".etcd.{message.name}.{kind.__name__}"
        else:
            field.type = Field.TYPE_MESSAGE
            field.type_name = f".etcd.{kind.__name__}"
