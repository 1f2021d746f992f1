import ast

from twisted.trial.unittest import SynchronousTestCase

from codegen.sqlalchemy_asyncio import TARGET, generate


def classes(source):
    return [ast.dump(each) for each in ast.parse(source).body if isinstance(each, ast.ClassDef)]


class GeneratedCodeTests(SynchronousTestCase):
    def test_asyncio_classes_match_the_blocking_ones(self):
        """If not, run ``python -m codegen.sqlalchemy_asyncio``."""
        self.assertEqual(classes(TARGET.read_text()), classes(generate()))
