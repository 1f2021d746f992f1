"""Unpacks what make_fixtures.py has stored."""

import hashlib
import json
import tarfile
from pathlib import Path

FIXTURES = Path(__file__).with_name("fixtures")
FORMAT_1, FORMAT_2 = "ef72481", "7958a1a"
RELEASE_0_3_3, RELEASE_0_4_1, RELEASE_0_5_0 = "e46cad5", "79edd2db", "d5c3699d"


def unpack(commit, name, path):
    """Create ``path`` as a copy of the directory or file ``name`` of a release; return it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(FIXTURES / f"{commit}.tar.xz") as archive:
        for member in archive:
            top, *rest = member.name.split("/")
            if top == name and member.isfile():
                file = path.joinpath(*rest)
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(archive.extractfile(member).read())
    return path


def recorded(commit, name="single"):
    """Return what the release has shown to clients, its tokens, and the leases of its workers."""
    with tarfile.open(FIXTURES / f"{commit}.tar.xz") as archive:
        return json.load(archive.extractfile(f"{name}.json"))


def files(path):
    """Return the SHA-256 of each file below ``path``, and None for each folder."""
    return {
        str(each.relative_to(path)): (
            hashlib.sha256(each.read_bytes()).hexdigest() if each.is_file() else None
        )
        for each in path.rglob("*")
    }
