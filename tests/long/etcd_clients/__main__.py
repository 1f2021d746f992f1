"""``tox -e etcd-clients``, or ``tox -e etcd-clients -- etcdctl patroni``."""

from importlib import import_module

from tests.long.runner import Parser, Report

parser = Parser(__doc__, ("copying", "etcdctl", "kubernetes", "patroni", "suites"))
with Report() as report:
    for name in parser.parse_args().scenarios:
        with report.scenario(name) as directory:
            failures = import_module(f"{__package__}.{name}").check(directory)
            report.check([(name, not failures)])
