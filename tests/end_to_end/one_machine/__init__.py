"""``uring up -- COMMAND``, with real processes."""
