"""The places that can hold a backup.  Nothing else calls the file system or S3 for it.

Start with ``base.py``, the interface that ``folder.py`` and ``bucket.py`` implement.
``location.py`` chooses between them.  ``bucket_client.py`` makes the requests, with
``bucket_settings.py`` and ``bucket_errors.py``, and ``pool.py`` runs them in parallel, as far as
``bucket_window.py`` finds room on the link.
"""
