"""The SQLite storage of the example's twins.  Its pieces have the example's format."""

import sqlite3

from msgspec import msgpack


class Storage:
    def __init__(self, path):
        self.db = sqlite3.connect(path)
        self.db.executescript("""
            PRAGMA journal_mode = WAL;
            PRAGMA synchronous = FULL;
            CREATE TABLE IF NOT EXISTS items (vnode, key, value, PRIMARY KEY (vnode, key));
        """)

    def get(self, vnode, key):
        query = "SELECT value FROM items WHERE vnode = ? AND key = ?"
        row = self.db.execute(query, (vnode, key)).fetchone()
        return row[0] if row else None

    def has_rows(self, vnode):
        query = "SELECT 1 FROM items WHERE vnode = ? LIMIT 1"
        return self.db.execute(query, (vnode,)).fetchone() is not None

    def put(self, rows):
        with self.db:
            self.db.executemany("REPLACE INTO items VALUES (?, ?, ?)", rows)

    # uring calls these methods to move a vnode.

    async def dump(self, vnode):
        rows = self.db.execute("SELECT * FROM items WHERE vnode = ?", (vnode,)).fetchall()
        for start in range(0, len(rows), 100):
            yield msgpack.encode(rows[start : start + 100])

    async def load(self, vnode, piece):
        self.put(msgpack.decode(piece))

    async def drop(self, vnode):
        with self.db:
            self.db.execute("DELETE FROM items WHERE vnode = ?", (vnode,))

    async def has_data(self, vnode):
        return self.has_rows(vnode)
