"""The application under test.  It runs in processes of its own, and executes the tests' steps."""
