"""Which test must fail with which planted bug, and how."""

from pathlib import Path

from tests.long.sim import bugs

BUGS = bugs.BUGS | bugs.read(Path(__file__).with_name("bugs.txt").read_text())

PROOFS = {
    "raft_node.store.test_journal.JournalTests.test_torn_sectors": {
        "the checksum of a record is ignored": "FailTest",
    },
    "raft_node.store.test_log.CompactionTests.test_full_journal": {
        "a full journal is overwritten": "JournalFull not raised",
    },
    "raft_node.store.test_log.CompactionTests.test_conflict_in_journal": {
        "a replaced entry is read from the journal": "FailTest",
    },
    "raft_node.test_ext4.PowerCutTests.test_vote": {
        "voted before the sync": "the vote is lost",
        "a vote is no reason to write": "the vote is lost",
        "the journal stays in the page cache": "the vote is lost|is damaged",
    },
    "raft_node.test_ext4.PowerCutTests.test_entries": {
        "acknowledged before the sync": "entries are lost",
        "the journal is not read after it has wrapped around": "is damaged",
        "the journal is released without a flush": "is damaged",
    },
    "raft_node.test_ext4.PowerCutTests.test_killed_opened_and_cut": {
        "the start does not flush": "the incarnation is lost",
    },
    "raft_node.store.test_powercuts.NamesTests.test_killed_opened_and_cut": {
        "the directory of the database is not synced": "KeyError",
    },
    "raft_node.store.test_powercuts.ManifestTests.test_last_record": {
        "a torn record stays in the MANIFEST": "is damaged",
    },
    "raft_node.store.test_directory.RefusalTests.test_hole_in_journal": {
        "a hole is the end of the journal": "DirectoryError not raised",
    },
    "raft_node.store.test_full_disk.FullDiskTests.test_every_page_of_a_flush": {
        "the error of a flush is not fetched": "a failed flush was not reported",
    },
    "end_to_end.test_disks.FailedSyncTests.test_fails_once": {
        "a failed write is tried again": "UringError not raised",
    },
    "raft_node.store.test_journal.JournalTests.test_cache_is_not_trusted": {
        "the cache of the journal is trusted": "FailTest",
    },
    "long.sim.test_install.InstallTests.test_every_step": {
        "an interrupted swap is not repaired": "KeyError: 'db'",
        "a new database is marked complete after its flush": "is damaged",
        "a snapshot forgets the vote": "the vote is lost",
    },
    "long.faults.test_run.RunTests.test_blackout": {
        "the journal stays in the page cache": "VIOLATION",
        "a restart changes the state": "different digests",
    },
    "raft_node.test_stalled_disk.StalledDiskTests.test_leader": {
        "a stalled disk is not noticed": "there is no new leader",
    },
}
"""Test -> bug -> a regular expression for the message of the failure."""
