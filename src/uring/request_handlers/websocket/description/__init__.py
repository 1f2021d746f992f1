"""The description of the WebSocket API, which a node serves at /asyncapi.json.

Start with ``asyncapi.py``.  Commands are described by the types that decode them.  The node builds
most of its own messages as plain dictionaries, so ``replies.py`` and ``notices.py`` declare their
shapes, and tests/server/api/test_asyncapi.py compares those with real messages.
"""
