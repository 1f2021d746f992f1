"""Unpacks the samples that samples.py describes."""

import hashlib
import io
import json
import tarfile


def unpack(sample, name, path):
    """Create ``path`` as a copy of the directory or file ``name`` in a sample; return it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(sample) as archive:
        for member in archive:
            top, *rest = member.name.split("/")
            if top == name and member.isfile():
                file = path.joinpath(*rest)
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(archive.extractfile(member).read())
    return path


def extract(content, folder):
    """Put all of a sample's files in ``folder``, with their modes and times."""
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        archive.extraction_filter = tarfile.tar_filter
        archive.extractall(folder)


def recorded(sample, name="single"):
    """Return what the release has shown to clients, its tokens, and the leases of its workers."""
    with tarfile.open(sample) as archive:
        return json.load(archive.extractfile(f"{name}.json"))


def files(path):
    """Return the SHA-256 of each file below ``path``, and None for each folder."""
    return {
        str(each.relative_to(path)): (
            hashlib.sha256(each.read_bytes()).hexdigest() if each.is_file() else None
        )
        for each in path.rglob("*")
    }
