"""A storage for a ``RingMember`` that records its calls."""


class Storage:
    """Vnodes without data, which note what is called."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, int]] = []
        self.broken: set[int] = set()
        """Vnodes that cannot be opened."""

    async def opened(self, vnode: int) -> None:
        if vnode in self.broken:
            raise OSError("bad disk")
        self.calls.append(("opened", vnode))

    async def frozen(self, vnode: int) -> None:
        self.calls.append(("frozen", vnode))

    async def closed(self, vnode: int) -> None:
        self.calls.append(("closed", vnode))
