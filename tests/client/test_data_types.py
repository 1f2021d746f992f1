"""``data_type`` converts between a program's own classes and the stored JSON."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, TypedDict, get_args
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
from twisted.trial.unittest import SynchronousTestCase

import uring.client.asyncio
import uring.client.sync
from tests.client.typed_data import Hook
from uring.client.data_types import DataType
from uring.client.transport import json_text


@attrs.frozen
class AttrsHook:
    tenant: int
    url: str = ""


class StructHook(msgspec.Struct):
    tenant: int
    url: str = ""


class DictHook(TypedDict):
    tenant: int
    url: str


class ModelHook(pydantic.BaseModel):
    tenant: int
    url: str = ""


@pydantic.dataclasses.dataclass
class Refund:
    cents: int = pydantic.Field(gt=0)
    tries: int = pydantic.Field(default=3)


KINDS = (Hook, AttrsHook, StructHook, DictHook, ModelHook)


class AnnotationTests(SynchronousTestCase):
    def test_generic_classes_take_a_type_at_run_time(self):
        names = ("Assignment", "AssignmentInfo", "Assignments", "Timer", "TimerRun", "Timers")
        for module in (uring.client, uring.client.asyncio, uring.client.sync):
            for name in names:
                self.assertEqual(get_args(getattr(module, name)[Hook]), (Hook,))


class ConversionTests(SynchronousTestCase):
    def stored_and_read(self, value, kind=None):
        data_type = DataType(kind or type(value))
        return data_type.from_json(json_text.decode(json_text.encode(data_type.to_json(value))))

    def test_each_kind_of_class_is_stored_as_plain_json(self):
        for kind in KINDS:
            value = kind(tenant=7, url="u")
            self.assertEqual(DataType(kind).to_json(value), {"tenant": 7, "url": "u"})
            self.assertEqual(self.stored_and_read(value, kind), value)

    def test_unknown_fields_are_ignored(self):
        for kind in KINDS:
            read = DataType(kind).from_json({"tenant": 7, "url": "u", "added": 1})
            self.assertEqual(read, kind(tenant=7, url="u"))

    def test_error_for_stored_data_names_the_field(self):
        for kind in KINDS:
            for plain in ({"url": "u"}, {"tenant": "seven", "url": "u"}):
                error = self.assertRaises(ValueError, DataType(kind).from_json, plain)
                self.assertIn("tenant", str(error))

    def test_values_that_json_lacks_keep_their_types(self):
        @dataclass
        class Invoice:
            id: UUID
            amount: Decimal
            sent: datetime
            lines: dict[int, tuple[str, bytes]]
            hook: ModelHook

        sent = datetime(2030, 1, 2, 3, 4, 5, 6, UTC)
        value = Invoice(UUID(int=1), Decimal("1.10"), sent, {1: ("a", b"\0")}, ModelHook(tenant=1))
        self.assertEqual(self.stored_and_read(value), value)

    def test_strict_model_with_an_alias_is_read_back(self):
        class Event(pydantic.BaseModel, strict=True):
            sent_at: datetime = pydantic.Field(alias="sentAt")

        value = Event(sentAt=datetime(2030, 1, 1, tzinfo=UTC))
        self.assertEqual(self.stored_and_read(value), value)

    def test_field_with_a_serialization_alias_is_read_back(self):
        class Required(pydantic.BaseModel):
            sent_by: str = pydantic.Field(serialization_alias="sentBy")

        class WithDefault(pydantic.BaseModel):
            sent_by: str = pydantic.Field("nobody", serialization_alias="sentBy")

        class Nested(pydantic.BaseModel):
            events: list[WithDefault]

        event = WithDefault(sent_by="ada")
        for value in Required(sent_by="ada"), event, Nested(events=[event]):
            self.assertEqual(self.stored_and_read(value), value)

    def test_field_that_would_be_read_as_its_default_is_rejected(self):
        class Event(pydantic.BaseModel):
            sent_by: str = pydantic.Field("nobody", validation_alias="sentBy")

        class Repaired(Event, populate_by_name=True):
            pass

        error = self.assertRaises(TypeError, DataType(Event).to_json, Event(sentBy="ada"))
        self.assertIn("populate_by_name=True", str(error))
        self.assertEqual(self.stored_and_read(Repaired(sentBy="ada")).sent_by, "ada")

    def test_value_of_another_type_is_rejected(self):
        for value in (None, 7, {"tenant": 7}, AttrsHook(7), Hook("7"), object()):
            error = self.assertRaises(TypeError, DataType(Hook).to_json, value)
            self.assertIn("data must be of type Hook", str(error))
        self.assertRaises(TypeError, DataType(list[Hook]).to_json, [{"tenant": 7}])
        self.assertRaises(TypeError, DataType(int).to_json, True)

    def test_value_that_would_be_read_back_changed_is_rejected(self):
        @dataclass
        class Price:
            cents: int

            def __post_init__(self):
                self.cents *= 100

        @attrs.define
        class Private:
            _coupon: str | None = None

        class Charge(pydantic.BaseModel):
            cents: int

        class Refund(pydantic.BaseModel):
            cents: int

        class Payment(pydantic.BaseModel):
            steps: dict[str, list[Charge | Refund]]

        payment = Payment(steps={"ada": [Charge(cents=1), Refund(cents=1)]})
        places = {"cents": Price(3), "_coupon": Private("x"), "steps['ada'][1]": payment}
        for place, value in places.items():
            error = self.assertRaises(TypeError, DataType(type(value)).to_json, value)
            self.assertIn(f"data.{place} would be read back as", str(error))

    def test_value_that_would_lose_a_part_is_rejected(self):
        @dataclass
        class SignedHook(Hook):
            signature: str = ""

        class SignedModel(ModelHook):
            signature: str

        class Event(pydantic.BaseModel, extra="allow"):
            hook: ModelHook | None = None
            body: Any = None
            key: str = pydantic.Field("", exclude=True)

        cases = [
            (Hook, SignedHook(7, "u", "s"), "data"),
            (DictHook, {"tenant": 7, "url": "u", "signature": "s"}, "data"),
            (Event, Event(hook=SignedModel(tenant=7, signature="s")), "data.hook"),
            (Event, Event(body={"sum": Decimal(1)}), "data.body['sum']"),
            (Event, Event(body={1: 2}), "data.body"),
            (Event, Event(body=Hook(7)), "data.body"),
            (Event, Event(key="k"), "data.key"),
            (Event, Event(id=UUID(int=1)), "data.id"),
        ]
        for kind, value, place in cases:
            error = self.assertRaises(TypeError, DataType(kind).to_json, value)
            self.assertIn(f"{place} would be read back as", str(error))

    def test_ambiguous_time_and_unset_excluded_field_are_accepted(self):
        class Event(pydantic.BaseModel):
            sent: datetime
            cache: UUID = pydantic.Field(default_factory=uuid4, exclude=True)

        sent = datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1)
        self.assertEqual(self.stored_and_read(Event(sent=sent)).sent.timestamp(), sent.timestamp())

    def test_default_of_a_model_that_uses_enum_values_is_accepted(self):
        class Plan(Enum):
            FREE = 1

        class Account(pydantic.BaseModel, use_enum_values=True):
            plan: Plan = Plan.FREE

        self.assertEqual(self.stored_and_read(Account()).plan, 1)

    def test_value_may_become_the_type_that_its_field_declares(self):
        @dataclass
        class Order:
            id: UUID
            tags: Sequence[str] = ()

        self.assertEqual(self.stored_and_read(Order(str(UUID(int=1)))), Order(UUID(int=1), []))

    def test_unknown_fields_are_ignored_by_classes_that_forbid_them(self):
        class Model(pydantic.BaseModel, extra="forbid"):
            tenant: int

        class Struct(msgspec.Struct, forbid_unknown_fields=True):
            tenant: int

        @pydantic.dataclasses.dataclass(config={"extra": "forbid"})
        class Validated:
            tenant: int

        for kind in Model, Struct, Validated:
            plain = {"a": [{"tenant": 7, "added": 1, "also": {"added": 2}}]}
            read = DataType(dict[str, list[kind]]).from_json(plain)
            self.assertEqual(read, {"a": [kind(tenant=7)]})
            self.assertIn("added", plain["a"][0])
            self.assertRaises(ValueError, DataType(kind).from_json, {"tenant": "x", "added": 1})

    def test_union_member_keeps_its_own_fields_beside_an_unknown_one(self):
        class Charge(pydantic.BaseModel, extra="forbid"):
            cents: int

        class Refund(Charge):
            reason: str

        class Payment(pydantic.BaseModel, extra="allow"):
            steps: list[Charge | Refund]

        plain = {"steps": [{"cents": 1, "reason": "late", "added": 1}], "note": "kept"}
        expected = Payment(steps=[Refund(cents=1, reason="late")], note="kept")
        self.assertEqual(DataType(Payment).from_json(plain), expected)

    def test_union_of_pydantic_classes_is_read_back(self):
        class Paid(pydantic.BaseModel):
            kind: Literal["paid"] = "paid"

        class Sent(pydantic.BaseModel):
            kind: Literal["sent"] = "sent"

        tagged = Annotated[Paid | Sent, pydantic.Field(discriminator="kind")]
        for kind, value in (Paid | Sent, Sent()), (tagged, Sent()), (Paid | Refund, Refund(1)):
            self.assertEqual(self.stored_and_read(value, kind), value)
            self.assertRaises(TypeError, DataType(kind).to_json, Hook(7))

    def test_pydantic_dataclass_is_validated_wherever_it_is_nested(self):
        @attrs.frozen
        class Batch:
            refunds: list[Refund]

        cases = [
            (Refund, lambda it: it, Refund(5)),
            (dict[str, Refund], lambda it: {"a": it}, {"a": Refund(5)}),
            (Batch, lambda it: {"refunds": [it]}, Batch([Refund(5)])),
        ]
        for kind, nest, expected in cases:
            self.assertEqual(DataType(kind).from_json(nest({"cents": 5})), expected)
            for invalid in {"cents": -5}, {}:
                error = self.assertRaises(ValueError, DataType(kind).from_json, nest(invalid))
                self.assertIn("cents", str(error))

    def test_pydantic_dataclass_is_stored_like_other_dataclasses(self):
        @pydantic.dataclasses.dataclass(frozen=True)
        class Upload:
            content: bytes
            sent_by: str = pydantic.Field("nobody", alias="sentBy")

        value = Upload(b"\xff", sentBy="ada")
        plain = {"content": "/w==", "sent_by": "ada"}
        self.assertEqual(DataType(Upload).to_json(value), plain)
        self.assertEqual(DataType(Upload).from_json(plain), value)

    def test_pydantic_dataclass_can_use_pydantic_types_and_convert_older_data(self):
        @pydantic.dataclasses.dataclass
        class Target:
            url: pydantic.HttpUrl
            tenants: Annotated[list[int], pydantic.BeforeValidator(lambda it: it or [])]

        value = Target("https://example.org/", [])
        self.assertEqual(self.stored_and_read(value), value)
        older = {"url": "https://example.org/", "tenants": None}
        self.assertEqual(DataType(Target).from_json(older), value)

    def test_int_is_accepted_as_a_float(self):
        self.assertEqual(self.stored_and_read(1, float), 1.0)

    def test_secret_is_rejected_rather_than_masked(self):
        class Login(pydantic.BaseModel):
            password: pydantic.SecretStr

        error = self.assertRaises(TypeError, DataType(Login).to_json, Login(password="hunter2"))
        self.assertIn("asterisks", str(error))

    def test_unsupported_data_type_is_rejected_immediately(self):
        for kind in (type("Plain", (), {}), Hook(7), "Hook", Hook | AttrsHook):
            self.assertIn("as data_type", str(self.assertRaises(TypeError, DataType, kind)))
