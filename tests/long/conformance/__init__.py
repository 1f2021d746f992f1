"""The core against the scripts of etcd's Raft library: one command at a time, line by line.

``python -m tests.long.conformance DIRECTORY...`` runs every script below the directories.  The
scripts are not part of this project; ``scripts.py`` says where they are looked for.

``bin/test`` also runs them if ``ETCD_RAFT_TESTDATA`` names their directory.
"""
