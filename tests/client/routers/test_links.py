"""A forwarding connection, over a fake stream and on a simulated clock."""

import struct
from types import MappingProxyType, SimpleNamespace

from tests.client.routers.fake_stream import (
    STEP_SECONDS,
    SimulatedClockTestCase,
    Stream,
    encoded,
    pass_time,
    settle,
)
from uring.client.routers import links
from uring.client.routers.links import (
    FRAME_BYTES_MAX,
    LINGER_SECONDS,
    QUEUED_BYTES_MAX,
    SILENCE_SECONDS,
    Event,
    FrameTooLarge,
    Link,
    Ping,
    Wanted,
)

LARGE = Event({"body": bytes(QUEUED_BYTES_MAX)})


class LinkTestCase(SimulatedClockTestCase):
    def prepare(self):
        self.stream = Stream()
        self.link = Link(SimpleNamespace(hand_over=lambda link: self.stream))


class ReadingTests(LinkTestCase):
    async def test_a_reader_is_woken_once_a_frame_is_complete(self):
        data = encoded(Ping())
        changed = self.link.changed()
        self.link.data_received(data[:-1])
        self.assertFalse(changed.done())
        self.assertIsNone(self.link.take())
        self.link.data_received(data[-1:])
        self.assertTrue(changed.done())
        self.assertEqual(self.link.take(), Ping())

    async def test_the_length_of_an_oversized_frame_aborts_the_connection(self):
        self.link.data_received(struct.pack(">I", FRAME_BYTES_MAX + 1))
        self.assertTrue(self.stream.is_aborted)
        self.assertTrue(self.link.is_closed)

    async def test_a_frame_of_the_maximum_size_is_awaited(self):
        self.link.data_received(struct.pack(">I", FRAME_BYTES_MAX))
        self.assertFalse(self.link.is_closed)

    async def test_reading_pauses_until_a_full_queue_is_consumed(self):
        self.link.data_received(encoded(Wanted(), LARGE))
        self.link.take()
        self.assertFalse(self.stream.is_reading)
        self.link.take()
        self.assertTrue(self.stream.is_reading)

    async def test_reading_resumes_when_a_full_queue_is_discarded(self):
        self.link.data_received(encoded(LARGE))
        self.link.discard_queued()
        self.assertTrue(self.stream.is_reading)
        self.assertIsNone(self.link.take())


class WritingTests(LinkTestCase):
    def assertSentAs(self, value, expected):
        self.link.send(Event({"value": value}))
        self.assertEqual(self.stream.written, [encoded(Event({"value": expected}))])

    async def test_a_subclass_of_str_is_sent_as_its_text(self):
        class Text(str):
            def __str__(self):
                return "a description"

        self.assertSentAs(Text("text"), "text")

    async def test_a_subclass_of_int_is_sent_as_a_number(self):
        class Status(int):
            pass

        self.assertSentAs(Status(200), 200)

    async def test_a_subclass_of_bytes_is_sent_as_bytes(self):
        class Body(bytes):
            pass

        self.assertSentAs(Body(b"body"), b"body")

    async def test_a_mapping_is_sent_with_its_values(self):
        self.assertSentAs(MappingProxyType({"a": 1}), {"a": 1})

    async def test_a_generator_is_sent_as_a_list(self):
        self.assertSentAs((each for each in "ab"), ["a", "b"])

    async def test_an_oversized_message_is_refused_and_the_connection_stays_usable(self):
        self.patch(links, "FRAME_BYTES_MAX", QUEUED_BYTES_MAX)
        self.assertRaises(FrameTooLarge, self.link.send, LARGE)
        self.link.send(Ping())
        self.assertEqual(self.stream.written, [encoded(Ping())])

    async def test_a_frame_with_more_to_come_shares_a_write_with_the_next_one(self):
        self.link.send(Wanted(), has_more=True)
        self.link.send(Ping())
        await settle()
        self.assertEqual(self.stream.written, [encoded(Wanted(), Ping())])

    async def test_a_frame_with_more_to_come_is_written_even_if_nothing_follows(self):
        self.link.send(Wanted(), has_more=True)
        await settle()
        self.assertEqual(self.stream.written, [encoded(Wanted())])

    async def test_a_writer_is_woken_when_congestion_ends(self):
        self.stream.set_congested(True)
        self.assertTrue(self.link.is_congested)
        changed = self.link.changed()
        self.stream.set_congested(False)
        self.assertTrue(changed.done())
        self.assertFalse(self.link.is_congested)


class ClosingTests(LinkTestCase):
    async def test_closing_writes_what_was_held_back_and_nothing_later(self):
        self.link.send(Wanted(), has_more=True)
        self.link.close()
        self.link.send(Ping())
        self.link.send(Ping(), has_more=True)
        await settle()
        self.assertEqual(self.stream.written, [encoded(Wanted())])
        self.assertTrue(self.stream.is_closed)

    async def test_a_lost_connection_wakes_its_reader_and_is_announced_once(self):
        announcements = []
        self.link.on_close = lambda: announcements.append("closed")
        changed = self.link.changed()
        self.link.connection_lost(None)
        self.assertTrue(changed.done())
        self.link.abort()
        self.assertEqual(announcements, ["closed"])

    async def test_a_connection_that_has_closed_in_time_is_not_aborted(self):
        self.link.close()
        self.link.connection_lost(None)
        await pass_time(LINGER_SECONDS)
        self.assertFalse(self.stream.is_aborted)

    async def test_a_closing_connection_lingers_for_the_full_time_although_it_is_silent(self):
        self.link.abort_when_silent()
        self.link.close()
        self.link.abort_when_silent()
        await pass_time(LINGER_SECONDS - STEP_SECONDS)
        self.assertFalse(self.stream.is_aborted)
        await pass_time(STEP_SECONDS)
        self.assertTrue(self.stream.is_aborted)

    async def test_a_cut_connection_is_aborted_only_after_its_data_has_stopped_arriving(self):
        self.link.abort_when_silent()
        self.link.data_received(encoded(Wanted()))
        await pass_time(SILENCE_SECONDS)
        self.assertFalse(self.stream.is_aborted)
        await pass_time(SILENCE_SECONDS)
        self.assertTrue(self.stream.is_aborted)
        self.assertEqual(self.link.take(), Wanted())
