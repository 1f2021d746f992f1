"""A reactor that can run in another thread, beside the global one."""

from twisted.internet.selectreactor import SelectReactor


class SecondReactor(SelectReactor):
    _registerAsIOThread = False
    """That remains the global reactor's thread."""

    def close(self) -> None:
        """Release the last file descriptors, once the reactor has stopped."""
        self.waker.connectionLost(None)  # type: ignore[attr-defined]
