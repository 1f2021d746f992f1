"""The notes of the participants, and the checks of them."""

import json
from collections import defaultdict
from pathlib import Path

from tests.long.partitions.journal import Journals, Tenure


class Notes:
    """The notes of one participant by their kind, read as they grow."""

    def __init__(self, name, path):
        self.name, self._path, self._offset = name, path, 0
        self.of = defaultdict(list)

    def read(self):
        with self._path.open("rb") as file:
            file.seek(self._offset)
            complete = file.read().rpartition(b"\n")[0]
        for line in complete.splitlines():
            self._offset += len(line) + 1
            kind, *fields = json.loads(line)
            self.of[kind].append(fields)
        return self


def lost_writes(all_notes, stored):
    """Yield the acknowledged writes that differ in ``stored``: key -> (value, revision)."""
    for notes in all_notes:
        for key, value, revision in notes.of["written"]:
            if stored.get(key) != (value, revision):
                yield f"{key} was written at revision {revision}, but is {stored.get(key)}"


def wrong_watches(all_notes, stored, end):
    """Each key is written once, so each watch must show the keys up to ``end`` in their order."""
    changes = sorted((revision, key) for key, (_, revision) in stored.items() if revision <= end)
    for notes in all_notes:
        seen = [(revision, key) for key, revision in notes.of["seen"]]
        if notes.of["snapshot"]:
            yield f"the watch of {notes.name} got a snapshot instead of changes"
        if missed := sorted(set(changes) - set(seen)):
            yield f"the watch of {notes.name} missed {len(missed)} changes, first {missed[0]}"
        elif seen != changes:
            yield f"the watch of {notes.name} showed other changes, or repeated or reordered some"


def lost_locks(all_notes):
    for notes in all_notes:
        for (reason,) in notes.of["lost"]:
            yield f"{notes.name} lost a lock: {reason}"


def owners(all_notes):
    """Return the owners of the partitions, and the holders of the shared lock."""
    found = Journals(Path())
    for notes in all_notes:
        for number, token, begin, end in notes.of["owned"]:
            found.add(number, Tenure(notes.name, token, begin, end))
    return found


def two_owners(all_notes):
    found = owners(all_notes)
    yield from found.overlaps()
    shared = {
        f"partition {number}: {notes.name} had the token {token} of another owner"
        for notes in all_notes
        for number, token, _, _ in notes.of["owned"]
        if found.tenures[number][token].worker != notes.name
    }
    yield from sorted(shared)
