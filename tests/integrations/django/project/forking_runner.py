"""Django's test runner, with forked test nodes.  A module of cases starts several of them."""

from django.test.runner import DiscoverRunner

from tests.runner.forking import forked_starts


class ForkingRunner(DiscoverRunner):
    def run_suite(self, suite, **options):
        with forked_starts():
            return super().run_suite(suite, **options)
