"""The list of releases, the data that they have written, and tests that this checkout opens it.

``bin/release`` installs a commit in a separate environment, so that the release's own code writes
its samples.  It records:

- the version, commit, storage format and cluster version in ``releases.toml``, which all release
  and upgrade tests read;
- the public API in ``tests/compat/api.txt``, in place of the previous release's;
- samples of stored data in ``fixtures``: keys, jobs, partitions, rings with pending handoffs, a
  ring's files and their backup, the folder of ``uring up``, and an application's database.

The API record includes every attribute whose name appears in the manual.  Before you release, check
the output of ``python -m tests.compat.surface`` for internal attributes that match by accident.  If
a release stores a new kind of data, add it to ``samples.py`` or to the programs that it runs.

``bin/test`` opens one sample for each storage format and cluster version, and the newest.
``tox -e long -- samples`` opens all of them.

``test_records.py`` fails if a release since 0.5.0 lacks a record.  Only the changelog's newest
section may be missing from the list.
"""
