"""The programs of examples/accounts under their real servers, while nodes are killed."""
