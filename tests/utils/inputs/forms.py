"""The ways in which editors and shells save one text."""

import codecs


def saved_forms(text):
    """Return the bytes of ``text`` by the name of each form."""
    windows = text.replace("\n", "\r\n")
    return {
        "plain": text.encode(),
        "CRLF": windows.encode(),
        "CR": text.replace("\n", "\r").encode(),
        "BOM": codecs.BOM_UTF8 + windows.encode(),
        "two BOMs": codecs.BOM_UTF8 * 2 + text.encode(),
        "UTF-16": codecs.BOM_UTF16_LE + windows.encode("utf-16-le"),
        "UTF-16, big-endian": codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
        "UTF-16 without BOM": windows.encode("utf-16-le"),
        "UTF-32": codecs.BOM_UTF32_LE + windows.encode("utf-32-le"),
    }


class Trickle:
    """A buffered pipe that delivers ``step`` bytes at a time.  ``read`` waits for all of them."""

    def __init__(self, data, step=1):
        self._data, self._step, self._place = data, step, 0

    def read(self, size):
        start, self._place = self._place, self._place + size
        return self._data[start : self._place]

    def read1(self, size):
        return self.read(min(size, self._step))


class Endless:
    """A pipe that repeats one byte for ever after ``head``, and counts what it has delivered."""

    def __init__(self, byte=b"\0", head=b""):
        self._byte, self._head, self.delivered = byte, head, 0

    def read(self, size):
        data, self._head = self._head[:size] or self._byte * size, self._head[size:]
        self.delivered += len(data)
        return data
