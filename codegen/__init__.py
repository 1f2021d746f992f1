"""The generators of the code in ``src`` that must not be edited by hand.

``sync_client.py`` writes the blocking client, and ``sqlalchemy_asyncio.py`` writes SQLAlchemy's
asyncio classes.  Their output is committed, and a test fails if it is out of date.  They are not
part of the wheel.
"""
