"""What the workers of one set have noted about their work and their checkpoints."""

from collections import Counter, defaultdict

from tests.long.assignments.items import ItemJournals

COMMANDS = "ci", "cp"
"""The first letters of the names of ``uring work``, for items and for partitions."""


class SetJournals(ItemJournals):
    def __init__(self, directory, name):
        self.absences = defaultdict(list)
        """When each worker was paused or dead, and until when it may still suffer from that."""
        self._restarts = {}
        self.name, self._folder = name, directory / name
        self._folder.mkdir()
        super().__init__(self._folder)

    def add(self, item, found):
        """A command that the guard has killed during a pause restarts with the same token."""
        known = self.tenures[item].get(found.token, found)
        is_restart = known.worker == found.worker and known.end < found.begin
        if is_restart and self._was_absent(found.worker, known.end):
            self._restarts[item, found.token, found.begin] = known.begin
        found.begin = self._restarts.get((item, found.token, found.begin), found.begin)
        super().add(item, found)

    def _was_absent(self, worker, moment):
        return any(begin <= moment <= end for begin, end in self.absences[worker])

    def _notes(self):
        """A command cannot tell what became of its checkpoint, so decide what should have."""
        for path in self._folder.glob("*.checkpoints"):
            for line in path.read_text().splitlines():
                number, token, event, value = line.split()
                if event == "wrote":
                    event = "expired" if self._was_absent(path.stem, int(value) / 1000) else "saved"
                yield path.stem, int(number), int(token), event, int(value)

    def late_checkpoints(self, stored):
        """``stored`` has (number, token, revision).  Tokens are revisions too."""
        for number, token, revision in stored:
            if newer := [each for each in self.tenures[number] if token < each < revision]:
                yield f"{number}: the checkpoint {token} was stored under the token {newer[0]}"

    def outcomes(self):
        """Count the last checkpoints by the worker's language and their outcome."""
        notes = self._notes()
        return Counter(f"{worker[:2]} {event}" for worker, _, _, event, _ in notes)

    def lost_checkpoints(self, changing=()):
        """A checkpoint is its holder's token.  ``changing`` items may have theirs refused."""
        saved, notes = defaultdict(list), list(self._notes())
        for worker, number, token, event, _ in notes:
            if event == "saved" and not (worker.startswith(COMMANDS) and number in changing):
                saved[number].append(token)
            elif event == "refused" and number not in changing:
                yield f"{number}: the last checkpoint of {worker} (token {token}) was refused"
        for worker, number, token, event, value in notes:
            last = max((each for each in saved[number] if each < token), default=0)
            if event == "read" and value < last:
                yield f"{number}: {worker} (token {token}) read {value} after {last} was saved"
