"""Storages without data, for tests in which a ring's contents do not matter."""


class Empty:
    async def dump(self, vnode):
        yield b""

    async def load(self, vnode, piece):
        pass

    async def drop(self, vnode):
        pass

    async def has_data(self, vnode):
        return False


class EmptyStorage:
    def dump(self, vnode):
        yield from ()

    def load(self, vnode, piece):
        pass

    def drop(self, vnode):
        pass

    def has_data(self, vnode):
        return False
