"""Finds definitions in the source of uring, as a type checker would.

Nothing is imported, because the result of introspection varies with Python and the libraries.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from inspect import cleandoc
from itertools import pairwise
from pathlib import Path

SOURCE = Path(__file__).parents[3] / "src"
Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Definition:
    """A class, a function or a variable."""

    module: str
    node: ast.stmt
    docstring: str
    overloads: tuple[Function, ...] = ()

    @property
    def is_class(self) -> bool:
        return isinstance(self.node, ast.ClassDef)

    @property
    def is_function(self) -> bool:
        return isinstance(self.node, Function) and "property" not in decorators(self.node)


def decorators(node: ast.stmt) -> set[str]:
    """Return the last part of each decorator's name."""
    names = map(ast.unparse, getattr(node, "decorator_list", ()))
    return {name.partition("(")[0].rpartition(".")[2] for name in names}


def path_of(module: str) -> Path:
    path = SOURCE.joinpath(*module.split("."))
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


@cache
def find(name: str) -> Definition | None:
    """Return the definition of ``module.name``, following imports.  None if it is not uring's."""
    module, _, last = name.rpartition(".")
    if own := _globals(module).get(last):
        return own
    origins = (
        f"{statement.module}.{last if alias.name == '*' else alias.name}"
        for statement in _statements(module)
        if isinstance(statement, ast.ImportFrom)
        for alias in statement.names
        if (alias.asname or alias.name) in (last, "*")
    )
    return next(filter(None, map(find, origins)), None)


def base_names(cls: Definition) -> list[str]:
    return [ast.unparse(base).partition("[")[0] for base in cls.node.bases]


def ancestry(cls: Definition) -> list[Definition]:
    """Return the class and its ancestors within uring, each one before its own bases."""
    found = [cls]
    for name in base_names(cls):
        if (base := find(f"{cls.module}.{name}")) and base.is_class:
            inherited = ancestry(base)
            found = [each for each in found if each not in inherited] + inherited
    return found


@cache
def members(cls: Definition) -> dict[str, Definition]:
    """Return a class's own and inherited members.  An override inherits a missing docstring."""
    found: dict[str, Definition] = {}
    for owner in reversed(ancestry(cls)):
        for name, member in _defined(owner.module, owner.node.body).items():
            docstring = member.docstring or (found[name].docstring if name in found else "")
            found[name] = Definition(member.module, member.node, docstring, member.overloads)
    return found


def implementation(cls: Definition) -> Definition:
    """Return the class that a generated blocking class wraps, or else the class itself."""
    for keyword in cls.node.keywords:
        if keyword.arg == "core":
            return find(keyword.value.value)
    return cls


def implementing_module(cls: Definition, member: str) -> str:
    owner = next(each for each in ancestry(cls) if member in _defined(each.module, each.node.body))
    return members(implementation(owner))[member].module


@cache
def _statements(module: str) -> list[ast.stmt]:
    path = path_of(module)
    return list(_flatten(ast.parse(path.read_text("utf-8")).body)) if path.exists() else []


@cache
def _globals(module: str) -> dict[str, Definition]:
    return _defined(module, _statements(module))


def _flatten(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    for statement in body:
        if isinstance(statement, ast.If) and ast.unparse(statement.test) == "TYPE_CHECKING":
            yield from statement.body
        else:
            yield statement


def _defined(module: str, body: list[ast.stmt]) -> dict[str, Definition]:
    found = {}
    overloads = []
    for node, following in pairwise([*_flatten(body), None]):
        match node:
            case ast.Assign(targets=[ast.Name(name)], value=ast.Name(other)) if other in found:
                found[name] = found[other]
            case (
                ast.AnnAssign(target=ast.Name(name))
                | ast.Assign(targets=[ast.Name(name)])
                | ast.TypeAlias(name=ast.Name(name))
            ):
                found[name] = Definition(module, node, _variable_docstring(following))
            case _ if "overload" in decorators(node):
                overloads.append(node)
            case _ if isinstance(node, Function | ast.ClassDef) and "setter" not in decorators(
                node
            ):
                docstring = ast.get_docstring(node) or ""
                found[node.name] = Definition(module, node, docstring, tuple(overloads))
                overloads = []
    return found


def _variable_docstring(following: ast.stmt | None) -> str:
    match following:
        case ast.Expr(ast.Constant(str(text))):
            return cleandoc(text)
    return ""
