"""Unpacks the samples that samples.py describes."""

import hashlib
import io
import json
import tarfile
from functools import cache

_ZEROS = bytes(1 << 16)


@cache
def _files_in(sample):
    """Return the blocks of each file.  Journals make a sample expensive to decompress."""
    with tarfile.open(sample) as archive:
        return {it.name: _blocks(archive.extractfile(it)) for it in archive if it.isfile()}


def _blocks(file):
    """Most blocks of a journal contain only zeros, so they share their memory."""
    blocks = iter(lambda: file.read(len(_ZEROS)), b"")
    return [_ZEROS if block == _ZEROS else block for block in blocks]


def unpack(sample, name, path):
    """Create ``path`` as a copy of the directory or file ``name`` in a sample; return it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    for member, blocks in _files_in(sample).items():
        top, *rest = member.split("/")
        if top == name:
            file = path.joinpath(*rest)
            file.parent.mkdir(parents=True, exist_ok=True)
            with file.open("wb") as output:
                output.writelines(blocks)
    return path


def extract(content, folder):
    """Put all of a sample's files in ``folder``, with their modes and times."""
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        archive.extraction_filter = tarfile.tar_filter
        archive.extractall(folder)


def recorded(sample, name="single"):
    """Return what the release has shown to clients, its tokens, and the leases of its workers."""
    return json.loads(b"".join(_files_in(sample)[f"{name}.json"]))


def files(path):
    """Return the SHA-256 of each file below ``path``, and None for each folder."""
    return {
        str(each.relative_to(path)): (
            hashlib.sha256(each.read_bytes()).hexdigest() if each.is_file() else None
        )
        for each in path.rglob("*")
    }
