"""The files of ``uring import``, and other JSON that the command line reads."""

import io
import json

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.utils.inputs.forms import Endless, Trickle, saved_forms
from uring.cli import json_input
from uring.cli.import_export.file_format import KeyRecord, read_records
from uring.cli.json_input import DOCUMENT_BYTES_MAX, OBJECT_CHARACTERS_MAX, read_document
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.utils.inputs.files import InputError

OBJECTS = [
    {"key": "a}", "value": 'Zoë says "[{\\"\r\n\ufeff🙂\\'},
    {"key": "b", "value": {"base64": "/wA="}, "ttl": "5m"},
    {"value": "", "key": "c", "ttl": 30, "running": False},
]
RECORDS = [
    KeyRecord("a}", OBJECTS[0]["value"]),
    KeyRecord("b", b"\xff\0", 300),
    KeyRecord("c", "", 30, running=False),
]
GOOD = '{"key": "a", "value": "1"}\n'


def dumps(value, **options):
    return json.dumps(value, ensure_ascii=False, **options)


class RecordTests(SynchronousTestCase):
    def refused(self, text):
        """Return the error in what follows one good line."""
        records = read_records(io.BytesIO((GOOD + text).encode()), "f")
        self.assertEqual(next(records), KeyRecord("a", "1"))
        return str(self.assertRaises(InputError, list, records))

    @slow
    def test_layouts(self):
        """Lines, arrays and indented objects give the same records, however they are saved."""
        for text in (
            "\n\n".join(map(dumps, OBJECTS)),
            "".join(f"\ufeff{dumps(each)}\n" for each in OBJECTS),
            "".join(dumps(each, indent=2) + "\n" for each in OBJECTS),
            dumps(OBJECTS),
            dumps(OBJECTS, indent=4) + "\n[]\n",
        ):
            for name, data in saved_forms(text).items():
                for step in (1, 7, 1000):
                    self.assertEqual(list(read_records(Trickle(data, step))), RECORDS, name)

    @slow
    def test_largest_value(self):
        """The largest value fits although all of its characters are escaped."""
        value = "\0" * VALUE_BYTES_MAX
        stream = io.BytesIO(dumps({"key": "a", "value": value}).encode())
        self.assertTrue(list(read_records(stream)) == [KeyRecord("a", value)])

    def test_mistakes(self):
        """Each mistake is reported with its line and its cause."""
        for text, cause in {
            '{"key": "", "value": ""}': "the key is empty",
            '{"key": 1, "value": ""}': "the key must be a quoted string",
            dumps({"key": "é" * 2049, "value": ""}): "the key is larger than the limit of 4 KiB",
            '{"Key": "a", "value": ""}': "the field 'key' is missing; rename 'Key'",
            '{"key": "a"}': "the field 'value' is missing",
            '{"key": "a", "value": {"x": 1}}': "the value must be a quoted string",
            '{"key": "a", "value": null}': "the value must be a quoted string",
            '{"key": "a", "value": {"base64": "a-b_"}}': "not valid base64",
            '{"key": "a", "value": "", "ttl": 0}': "the ttl must be from 1s to 30d",
            '{"key": "a", "value": "", "ttl": true}': "the ttl True is not a duration",
            '{"key": "a", "value": "", "ttl": 1e999}': "not valid JSON",
            '{"key": "a", "value": "", "running": "no"}': "true or false",
            '{"key": "a", "value": "\\ud800"}': "not valid JSON",
            '{"key": "a", "value": "1"\n' + GOOD: "column 26: not valid JSON: expected ',' or '}'",
            '{"key": "a", "value": "1}\n' + GOOD: "not valid JSON",
            '{"key": "é", "value": x}': "column 23: not valid JSON",
            '{"key": "a", "value": ': "it ends too early",
            '{"key": ' + "[" * 100_000: "more than 1,000 values",
            "key,value": "expected a JSON object in { }, but found 'key,value'",
            "[" + GOOD.strip(): "expected a comma or ], but found the end of the file",
        }.items():
            message = self.refused(text)
            self.assertRegex(message, r"\Af, line 2\b.{0,150}\Z")
            self.assertIn(cause, message)

    def test_an_object_may_be_cut_anywhere_between_two_reads(self):
        text = b'{"a": [true, false, null, -1.5e+10, "\\ud83d\\ude42 and so on and so on"]}'
        for step in range(1, len(text)):
            [(_, found)] = json_input.read_objects(Trickle(text, step), "f")
            self.assertEqual(found, json.loads(text))

    def test_a_mistake_is_reported_although_many_objects_follow_in_its_line(self):
        message = self.refused('{"key": "a" "value": "1"}' + GOOD.strip() * 1000)
        self.assertIn("line 2, column 12: not valid JSON: expected ',' or '}'", message)

    def test_an_unknown_or_repeated_field_is_refused(self):
        for field, cause in (
            ('"TTL": 5', "the field 'TTL' is unknown; did you mean 'ttl'?"),
            ('"flags": 0', "base64"),
            ('"version": 1, "mod_revision": 2', "uring copy"),
            ('"value": "2"', "'value' twice"),
        ):
            message = self.refused(f'{{"key": "a", "value": "", {field}}}')
            self.assertRegex(message, r"\Af, line 2: ")
            self.assertIn(cause, message)

    @slow
    def test_endless(self):
        """Reading stops at the limit of one object, or at once if it is no JSON."""
        for pipe, most in (
            (Endless(), 1 << 20),
            (Endless(b"x", b'[{"key": "a", "value": "'), OBJECT_CHARACTERS_MAX + (1 << 20)),
        ):
            self.assertRaises(InputError, list, read_records(pipe))
            self.assertLess(pipe.delivered, most)


class DocumentTests(SynchronousTestCase):
    def test_forms(self):
        """A document can be saved in any form."""
        for name, data in saved_forms(dumps(OBJECTS, indent=1)).items():
            self.assertEqual(read_document(io.BytesIO(data), "f"), OBJECTS, name)

    def test_mistakes(self):
        """An error has the line and the cause."""
        for data, message in {
            b"": "f: it is empty",
            b'{\n"then": [,]}': "f, line 2, column 10: not valid JSON: invalid character",
            b"[" * 1_000_000: "f, line 1: the JSON is nested too deeply",
        }.items():
            error = self.assertRaises(InputError, read_document, io.BytesIO(data), "f")
            self.assertEqual(str(error), message)

    def test_too_many_values_are_refused_before_they_are_decoded(self):
        self.patch(json_input, "DOCUMENT_VALUES_MAX", 10)
        self.patch(json_input, "require_unique_names", self.fail)
        for value in (b"[]", b"{}", b"1", b'"a"'):
            data = b"[%s]" % b",".join([value] * 10)
            error = self.assertRaises(InputError, read_document, io.BytesIO(data), "f")
            self.assertIn("more than 10 values", str(error))

    def test_the_contents_of_strings_are_not_counted_as_values(self):
        self.patch(json_input, "DOCUMENT_VALUES_MAX", 10)
        document = ['[{"a": 1}, 2]\\' * 10] * 9
        self.assertEqual(read_document(io.BytesIO(dumps(document).encode()), "f"), document)

    def test_an_object_with_too_many_values_is_refused_without_reading_on(self):
        for value in (b"[],", b'"\\n",'):
            stream = io.BytesIO(b'{"key": [' + value * 1_000_000 + b"1]}")
            error = self.assertRaises(InputError, list, read_records(stream, "f"))
            self.assertIn("more than 1,000 values", str(error))
            self.assertLess(stream.tell(), 1_000_000)

    def test_endless(self):
        """Reading stops at the limit."""
        pipe = Endless(b" ")
        self.assertRaises(InputError, read_document, pipe, "f")
        self.assertEqual(pipe.delivered, DOCUMENT_BYTES_MAX + 1)
