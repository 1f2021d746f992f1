"""The table of proofs; ``tox -e long -- protections`` runs them."""

from pkgutil import resolve_name

from twisted.trial.unittest import SynchronousTestCase

from tests.long.protections.proofs import BUGS, PROOFS


class TableTests(SynchronousTestCase):
    def test_up_to_date(self) -> None:
        """Each test exists, and each bug still fits the source code."""
        for test, bugs in PROOFS.items():
            resolve_name(f"tests.{test}")
            for bug in bugs:
                for edit in BUGS[bug]:
                    edit.compiled()
