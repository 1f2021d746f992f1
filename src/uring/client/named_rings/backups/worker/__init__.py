"""The worker's side of a backup.  It opens neither a live file nor the backup.

- Start with ``worker_backup.py``, which starts and stops the backup, and reports its age.
  ``absence.py`` reports that there is none, and ``peer_check.py`` that a peer uses another copy.
- ``rounds.py`` decides in a thread which vnode gets a pass, and whether that pass counts.
  ``inbox.py`` has what other threads tell it, and ``status.py`` what it tells them.
- ``folder_source.py`` carries out the steps of an order.
- ``child.py`` sends requests to a child process, and kills it if it hangs.  ``process.py`` starts
  it.
"""
