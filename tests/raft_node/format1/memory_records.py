"""A stand-in for the database that a conversion writes."""


class Records(dict):
    """The records of the new database, in memory."""

    put = dict.__setitem__

    def delete(self, key):
        self.pop(key, None)

    def keys_with(self, prefix):
        return sorted(key for key in self if key.startswith(prefix))
