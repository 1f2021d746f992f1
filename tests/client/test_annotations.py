"""Functions and data types with deferred annotations, type parameters and ``type`` aliases."""

from dataclasses import dataclass
from types import MappingProxyType
from typing import TYPE_CHECKING, Annotated, NewType

import pydantic
from sqlalchemy import MetaData
from sqlalchemy.orm import sessionmaker
from twisted.trial.unittest import SynchronousTestCase

from uring.client import InvalidType
from uring.client.data_types import DataType
from uring.client.data_types.round_trip import check_unchanged
from uring.client.sync import Client
from uring.integrations.sqlalchemy import Database
from uring.testing import fresh_node

if TYPE_CHECKING:
    from decimal import Decimal as Unknown


@dataclass
class Tree[T]:
    value: T
    children: list[Tree[T]]
    leaf: Leaf | None = None


@dataclass
class Leaf:
    number: int


@dataclass
class Box[T = Leaf]:
    content: T


type Forest[T] = list[Tree[T]]
type Link = Chain | None
type Json = dict[str, Json] | list[Json] | str | int | None
type Nested[T] = T | list[Nested[T]]
type Models = Model | list[Models]
type Missing = Unknown
type Itself = Itself
type Maybe[T] = T | None
type Several[T] = list[T]
type SeveralModels = Several[SeveralModels] | LaterModel
type ItselfOrModel = ItselfOrModel | LaterModel
type MaybeItself = Maybe[MaybeItself] | LaterModel
type AnnotatedItself = Annotated[AnnotatedItself | LaterModel, 1]
type ListOrItself = list[ListOrItself] | ListOrItself
type Renamed = NewName
type BoundByItself[T: BoundByItself] = T
type ListBoundByItself[T: ListBoundByItself] = list[T]
type GrowingList[T] = list[GrowingList[list[T]]] | T
NewName = NewType("NewName", Renamed)


@dataclass
class Bounded[T: Json]:
    content: T


@dataclass
class BoundedByItself[T: Itself]:
    content: T


class BoxOfItself(Box[Itself]):
    pass


@dataclass
class Growing[T, U]:
    next: Growing[U, list[T]] | None


@dataclass
class GrowingMetadata[T]:
    next: GrowingMetadata[Annotated[T, 1]] | None


@dataclass
class Settling[T, U]:
    next: Settling[T | None, list[int]] | None


@dataclass
class Chain:
    next: Link


@dataclass
class WithJson:
    content: Json


@dataclass
class WithUnknown:
    content: Unknown


@dataclass
class WithTypo:
    content: pydantic.Typo


class Model(pydantic.BaseModel):
    content: Json
    later: LaterModel | None = None


class LaterModel(pydantic.BaseModel):
    number: int


class ModelWithItself(pydantic.BaseModel):
    content: ListOrItself


class ModelWithUnknown(pydantic.BaseModel):
    content: Unknown


class DataTypeTests(SynchronousTestCase):
    def test_generic_and_recursive_classes_and_their_aliases_survive(self):
        tree = Tree(Leaf(1), [Tree(Leaf(2), [])], Leaf(3))
        model = Model(content={"a": [1]}, later=LaterModel(number=1))
        for kind, value in (
            (Tree[Leaf], tree),
            (Forest[Leaf], [tree]),
            (Box, Box(Leaf(1))),
            (Link, Chain(Chain(None))),
            (Model, model),
            (Models, [model, [model]]),
            (SeveralModels, [[LaterModel(number=1)]]),
            (Bounded[int], Bounded(1)),
            (Settling[int, str], Settling(Settling(None))),
        ):
            data_type = DataType(kind)
            self.assertEqual(data_type.from_json(data_type.to_json(value)), value)

    def test_the_values_of_any_mapping_are_compared(self):
        """Python 3.15's frozendict is no dict, and neither is the mapping here."""
        value, restored = (MappingProxyType({"a": it}) for it in (Leaf(1), {"number": 1}))
        self.assertRaises(InvalidType, check_unchanged, value, restored, "data")

    def test_an_alias_that_refers_to_itself_is_refused_with_a_way_on(self):
        for kind in Json, list[Json], WithJson, Nested[int], Bounded, ListBoundByItself:
            with self.assertRaisesRegex(InvalidType, "refers to itself.*use a dataclass"):
                DataType(kind)

    def test_an_alias_that_stands_for_itself_is_refused_wherever_it_is(self):
        aliases = Itself, ItselfOrModel, MaybeItself, AnnotatedItself, Renamed, BoundByItself
        users = NewName, ModelWithItself, list[BoundedByItself], BoxOfItself
        for kind in *aliases, *users:
            with self.assertRaisesRegex(InvalidType, "stands for itself; remove it"):
                DataType(kind)

    def test_a_generic_type_whose_argument_grows_is_refused(self):
        for kind in GrowingList[Model], Growing, Growing[int, str], GrowingMetadata[int]:
            with self.assertRaisesRegex(InvalidType, "grows at each level; pass T on unchanged"):
                DataType(kind)

    def test_an_undefined_type_is_named_at_the_declaration(self):
        for kind in Missing, WithUnknown, ModelWithUnknown, list[ModelWithUnknown], WithTypo:
            with self.assertRaisesRegex(InvalidType, "as data_type: .*'(Unknown|Typo)'"):
                DataType(kind)


class FunctionTests(SynchronousTestCase):
    def setUp(self):
        self.enterContext(fresh_node())
        self.client = self.enterContext(Client())

    def test_a_locked_function_can_name_an_undefined_type(self):
        @self.client.locked("account/{account}")
        def pay[T: Unknown](account: int, amount: Unknown[T]) -> Unknown:
            return amount

        self.assertEqual(pay(1, 2), 2)

    def test_a_callback_can_name_an_undefined_type(self):
        def gave_up(run: Unknown, error: str): ...

        self.client.timers("mails").start(print, on_give_up=gave_up)

    def test_declared_jobs_can_name_an_undefined_type_and_are_still_checked(self):
        database = Database(self.client, sessionmaker(), MetaData())
        timers = database.timers("mails")

        def one(first: Unknown): ...
        def two(first: Unknown, second: Unknown): ...

        with self.assertRaisesRegex(TypeError, "two arguments"):
            timers.handler(one)
        timers.handler(two)
        timers.expected(one)
        database.assignments("feeds").handler(one)
        database.schedule(every=60)(two)
