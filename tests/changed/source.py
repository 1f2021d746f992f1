"""Finds a Python file's imports, definitions and strings.  It parses the file without importing."""

import ast
import re
from functools import cached_property
from pathlib import PurePosixPath


def module_name(path: str) -> str:
    parts = PurePosixPath(path.removeprefix("src/")).with_suffix("").parts
    return ".".join(parts).removesuffix(".__init__")


class Source:
    """Each search looks at the raw text first, because parsing all tests takes seconds."""

    def __init__(self, text: str):
        self.text = text

    def imports(self, module: str) -> bool:
        """Also true if a string names the module, as in ``mock.patch`` or ``python -m``."""
        if module.rpartition(".")[2] not in self.text:
            return False
        return module in self._imported or ("." in module and self.quotes(module))

    def quotes(self, words: str) -> bool:
        """Whether a string other than a docstring contains these whole words."""
        if words not in self.text:
            return False
        return bool(re.search(rf"(?<![\w-]){re.escape(words)}(?![\w-])", self._strings))

    def uses(self, name: str) -> bool:
        """Whether the name is an attribute, an imported name, or a string as for ``getattr``."""
        return name in self.text and name in self._used_names

    @cached_property
    def defined_names(self) -> set[str]:
        """The names that other modules can use: globals, class members and attributes."""
        names = set()
        for node in self._nodes:
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                names.add(node.attr)
            elif isinstance(node, ast.Module | ast.ClassDef):
                names.update(name for statement in node.body for name in _defined_by(statement))
        return {name for name in names if not name.startswith("__")}

    @cached_property
    def _nodes(self) -> list[ast.AST]:
        try:
            return list(ast.walk(ast.parse(self.text)))
        except SyntaxError:
            return []  # ruff reports it

    @cached_property
    def _imported(self) -> set[str]:
        modules = set()
        for node in self._nodes:
            if isinstance(node, ast.Import):
                modules.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module:
                modules.add(node.module)
                modules.update(f"{node.module}.{alias.name}" for alias in node.names)
        return modules

    @cached_property
    def _strings(self) -> str:
        docstrings = {node.value for node in self._nodes if isinstance(node, ast.Expr)}
        constants = (node for node in self._nodes if isinstance(node, ast.Constant))
        values = (node.value for node in constants if node not in docstrings)
        return "\n".join(value for value in values if isinstance(value, str))

    @cached_property
    def _used_names(self) -> set[str]:
        attributes = {node.attr for node in self._nodes if isinstance(node, ast.Attribute)}
        dotted = {*self._imported, *self._strings.splitlines()}
        return attributes | {each.rpartition(".")[2] for each in dotted}


def _defined_by(statement: ast.stmt) -> list[str]:
    match statement:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            return [statement.name]
        case ast.Assign():
            targets = [node for target in statement.targets for node in ast.walk(target)]
            return [node.id for node in targets if isinstance(node, ast.Name)]
        case ast.AnnAssign(target=ast.Name(id=name)):
            return [name]
    return []
