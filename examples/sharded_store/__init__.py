"""A key-value service whose workers share their data through ``client.ring``.

Create the ring once, and then start any number of workers::

    python -c 'from uring.client.sync import Client; Client().ring("store").create(64)'
    python -m examples.sharded_store.service a 8000

docs/guides/ring.md explains the code, and ``tox -e rings`` runs it under faults.
"""
