"""A vnode whose files were damaged on their way is refused, and the error names the file."""

import errno
import os
import runpy
import sys
import zlib
from unittest.mock import Mock, patch

import msgspec
from msgspec.structs import replace

from tests.client.ring_files.folders.support import FolderTestCase, content, fill, write_sparse
from tests.selection import slow
from uring.client.named_rings.errors import StorageRefused
from uring.client.ring_files.folders import dumping, loading
from uring.client.ring_files.folders import pieces as pieces_module
from uring.client.ring_files.folders.pieces import PIECE_BYTES, decode

NAME = b"victim"
FAULTS = {
    "wrong byte": lambda it: [replace(it, data=memoryview(b"?" + it.data[1:]))],
    "longer": lambda it: [replace(it, data=memoryview(bytes(it.data) + b"?"))],
    "extra zero": lambda it: [replace(it, data=memoryview(bytes(it.data) + b"\0"))],
    "shorter": lambda it: [replace(it, data=it.data[:-1])],
    "later": lambda it: [replace(it, offset=it.offset + 1)],
    "at the start": lambda it: [replace(it, offset=0)],
    "impossible offset": lambda it: [replace(it, offset=2**63 - 1 - len(it.data))],
    "dropped": lambda it: [],
    "repeated": lambda it: [it, it],
    "appended twice": lambda it: [it, replace(it, offset=it.offset + len(it.data))],
    "renamed": lambda it: [replace(it, path=NAME + b"2")],
    "unfinished": lambda it: [replace(it, is_last=False)],
}


class VerificationTestCase(FolderTestCase):
    def setUp(self):
        super().setUp()
        self.folder = self.source.path(1)
        self.victim = self.folder / "victim"

    def check_refused(self, text, pieces=None):
        self.assert_fails(StorageRefused, text, self.load, pieces or self.source.dump(1))
        self.assertFalse(self.target.has_data(1))

    def change_sent_parts(self, change):
        read = dumping._read_parts
        return patch.object(dumping, "_read_parts", lambda *it: change(list(read(*it))))

    def change_decoded_parts(self, change):
        # The decoder never returns an empty list.
        return patch.object(loading, "decode", lambda it: change(decode(it)) or decode(it))

    def change_written_parts(self, change):
        write = loading._write_part

        def write_changed(path, part):
            for each in change([part]):
                write(path, each)

        return patch.object(loading, "_write_part", write_changed)


class PlantedFaultTests(VerificationTestCase):
    """Each fault hits each part in each place.  Some of them turn out to be harmless."""

    def setUp(self):
        super().setUp()
        for module in (dumping, pieces_module):
            self.patch(module, "PIECE_BYTES", 4096)
        self.patch(pieces_module, "BATCH_BYTES", 8192)

    def check_all_faults(self):
        places = self.change_sent_parts, self.change_decoded_parts, self.change_written_parts
        for neighbors in ({}, {"a": b"before", "z": b"after"}):
            fill(self.folder, neighbors)
            parts = [part for piece in self.move({}) for part in decode(piece)]
            for offset in {part.offset for part in parts if part.path == NAME}:
                for place in places:
                    for fault in FAULTS:
                        self.check_fault(place, fault, offset)

    def check_fault(self, place, fault, offset):
        def change(parts):
            changed = []
            for part in parts:
                is_hit = (part.path, part.offset) == (NAME, offset)
                changed += FAULTS[fault](part) if is_hit else [part]
            return changed

        case = place.__name__, fault, offset
        self.target.drop(1)
        try:
            with place(change):
                self.load(self.source.dump(1))
        except StorageRefused as error:
            self.assertRegex(str(error), "victim|without its header", case)
            self.assertFalse(self.target.has_data(1), case)
        else:
            self.assertEqual(content(self.target.path(1)), content(self.folder), case)

    @slow
    def test_a_small_file_arrives_intact_or_is_refused(self):
        self.victim.write_bytes(b"small")
        self.check_all_faults()

    @slow
    def test_an_empty_file_arrives_intact_or_is_refused(self):
        self.victim.touch()
        self.check_all_faults()

    @slow
    def test_a_file_of_several_parts_arrives_intact_or_is_refused(self):
        self.victim.write_bytes(b"a" * 4096 + b"b" * 4096 + b"c" * 10 + b"\0")
        self.check_all_faults()

    @slow
    def test_a_sparse_file_arrives_intact_or_is_refused(self):
        write_sparse(self.victim, 40_000, [8192, 20_480])
        self.check_all_faults()


class RefusalTests(VerificationTestCase):
    def test_parts_with_swapped_data_are_refused(self):
        def swap(parts):
            first, second = parts
            return [replace(first, data=second.data), replace(second, data=first.data)]

        self.victim.write_bytes(b"a" * PIECE_BYTES + b"b" * PIECE_BYTES)
        with self.change_sent_parts(swap):
            self.check_refused("victim differs between bytes 0 and 1048576")

    def test_damage_after_a_file_was_completed_is_noticed(self):
        fill(self.folder, {"victim": b"a" * PIECE_BYTES, "z": bytes(2 * PIECE_BYTES)})
        first, *others = self.source.dump(1)
        self.load([first])
        (staged,) = self.base.rglob("*.part")
        staged.write_bytes(b"b" * PIECE_BYTES)
        self.check_refused("victim differs", others)

    def test_a_missing_or_an_additional_subfolder_is_refused(self):
        fill(self.folder, {"a": b"x", "victim": None})
        with self.change_sent_parts(lambda parts: [it for it in parts if it.path != NAME]):
            self.check_refused("victim is incomplete")
        with self.change_sent_parts(lambda parts: [*parts, replace(parts[0], path=b"extra")]):
            self.check_refused("extra is not in the sender's manifest")

    def test_a_worker_cannot_confirm_a_small_vnode_that_has_lost_any_piece(self):
        self.victim.write_bytes(b"x")
        link = self.open_link({1: "load"})
        first, last = self.source.dump(1)
        self.check_refused("victim has not arrived", [last])
        (finish,) = link.last_steps[1].values()
        self.assertRaises(StorageRefused, finish)  # even if a wrapper has swallowed the error
        self.load([first])
        self.assertRaises(StorageRefused, finish)

    def test_a_skipped_page_or_a_write_after_a_page_is_refused(self):
        self.patch(pieces_module, "BATCH_BYTES", PIECE_BYTES)
        self.victim.write_bytes(bytes(3 * PIECE_BYTES))
        pieces = list(self.source.dump(1))
        for order in ([0, 1, 2, 4], [0, 1, 2, 3, 1, 4]):
            self.assert_fails(ValueError, "are missing", self.load, [pieces[it] for it in order])

    def test_a_piece_without_its_header_or_its_page_does_not_pass_for_an_older_one(self):
        self.victim.write_bytes(b"x")
        first, last = self.source.dump(1)
        (part,) = decode(last)
        for header in (None, replace(part.header, page=None)):
            piece = msgspec.msgpack.encode([replace(part, header=header)])
            self.check_refused("victim has arrived without its header", [first, piece])

    def test_two_pieces_in_one_are_refused(self):
        self.victim.write_bytes(b"x")
        parts = [part for piece in self.source.dump(1) for part in decode(piece)]
        self.check_refused("has arrived out of order", [msgspec.msgpack.encode(parts * 2)])

    def test_a_view_as_long_as_its_piece_is_never_read(self):
        def decode_like_msgspec_0_19(piece):
            return [replace(part, data=memoryview(piece)) for part in decode(piece)]

        self.victim.write_bytes(b"x")
        self.patch(loading, "decode", decode_like_msgspec_0_19)
        self.check_refused("victim was decoded wrongly")

    def test_a_full_disk_is_not_reported_as_damage(self):
        self.victim.touch()
        self.patch(loading, "_write_part", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        self.assertEqual(self.assertRaises(OSError, self.move, {}).errno, errno.ENOSPC)


class CostTests(VerificationTestCase):
    def bytes_read_per_piece(self, pieces):
        """Return how much was read for each piece: to dump it, if necessary, and to load it."""
        amounts = []
        with patch.object(os, "pread", wraps=os.pread) as pread:
            for piece in pieces:
                self.load([piece])
                amounts.append(sum(call.args[1] for call in pread.call_args_list))
                pread.reset_mock()
        self.assertTrue(self.target.has_data(1))
        return amounts

    def test_a_large_file_is_read_in_steps_on_both_sides(self):
        self.patch(pieces_module, "BATCH_BYTES", PIECE_BYTES)
        self.victim.write_bytes(bytes(8 * PIECE_BYTES))
        amounts = self.bytes_read_per_piece(self.source.dump(1))
        self.assertEqual(sum(amounts), 3 * 8 * PIECE_BYTES)
        self.assertLessEqual(max(amounts), 3 * PIECE_BYTES)

    def test_many_files_are_read_back_in_steps(self):
        self.patch(pieces_module, "CHECKS_MAX", 2)
        fill(self.folder, dict.fromkeys("abcde", b"x"))
        self.assertEqual(self.bytes_read_per_piece(list(self.source.dump(1))), [0, 2, 2, 1])

    def test_holes_are_not_read(self):
        write_sparse(self.victim, 1 << 40, [1 << 39])
        self.assertLess(sum(self.bytes_read_per_piece(self.source.dump(1))), 8 * PIECE_BYTES)

    def test_a_receiver_that_cannot_find_holes_reads_only_their_beginnings(self):
        write_sparse(self.victim, 1 << 30, [])
        pieces = list(self.source.dump(1))
        self.patch(os, "SEEK_DATA", 99)
        self.assertEqual(sum(self.bytes_read_per_piece(pieces)), pieces_module.ZEROS_BYTES_MAX)

    def test_a_receiver_without_zlib_ng_computes_the_same_checksums(self):
        with patch.dict(sys.modules, {"zlib_ng.zlib_ng": None}):
            self.assertIs(runpy.run_path(pieces_module.__file__)["crc32"], zlib.crc32)
        self.victim.write_bytes(b"x" * PIECE_BYTES)
        pieces = list(self.source.dump(1))
        self.patch(pieces_module, "crc32", zlib.crc32)
        self.load(pieces)
        self.assertTrue(self.target.has_data(1))
