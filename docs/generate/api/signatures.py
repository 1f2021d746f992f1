"""Signatures and types as a caller sees them: without ``self``, type aliases or named constants."""

import ast
from collections.abc import Iterator
from copy import deepcopy

from docs.generate.api.definitions import Definition, Function, decorators, find, members

WIDTH = 80
CONTEXT_MANAGERS = {
    "contextmanager": "AbstractContextManager",
    "asynccontextmanager": "AbstractAsyncContextManager",
}
PUBLIC_TYPES = {"AnyTimerRun": "TimerRun", "JobResult": "object"}
"""The public names of the types that exist only for type checkers."""


def of_function(name: str, function: Definition) -> str:
    """Return the function's signature, or one for each overload."""
    lines = []
    for node in function.overloads or [function.node]:
        keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
        result = _expanded(node.returns, function.module)
        for decorator in decorators(node) & CONTEXT_MANAGERS.keys():
            keyword = "def"
            result = CONTEXT_MANAGERS[decorator] + result[result.index("[") :]
        parameters = _parameters(node.args, function.module)
        lines.append(_layout(f"{keyword} {name}", parameters, f" -> {result}"))
    return "\n".join(lines)


def of_constructor(name: str, cls: Definition) -> str:
    if "define" in decorators(cls.node):
        return _layout(f"class {name}", _attrs_parameters(cls))
    init = members(cls)["__init__"]
    return _layout(f"class {name}", _parameters(init.node.args, init.module))


def type_of(attribute: Definition) -> str:
    """Return the type of a property or a variable, or "" if it declares none."""
    node = attribute.node
    annotation = node.returns if isinstance(node, Function) else getattr(node, "annotation", None)
    return _expanded(annotation, attribute.module).removeprefix("Final") if annotation else ""


def _layout(head: str, described: Iterator[str], tail: str = "") -> str:
    parameters = list(described)
    line = f"{head}({', '.join(parameters)}){tail}"
    if len(line) <= WIDTH or not parameters:
        return line
    return "\n".join([f"{head}(", *(f"    {each}," for each in parameters), f"){tail}"])


def _parameters(arguments: ast.arguments, module: str) -> Iterator[str]:
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = dict(zip(reversed(positional), reversed(arguments.defaults), strict=False))
    defaults |= zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)

    def describe(argument: ast.arg) -> str:
        text = f"{argument.arg}: {_expanded(argument.annotation, module)}"
        default = defaults.get(argument)
        return f"{text} = {_default(default, module)}" if default else text

    for argument in positional:
        if argument.arg not in ("self", "cls"):
            yield describe(argument)
            if argument in arguments.posonlyargs[-1:]:
                yield "/"
    if arguments.vararg:
        yield f"*{describe(arguments.vararg)}"
    elif arguments.kwonlyargs:
        yield "*"
    yield from map(describe, arguments.kwonlyargs)
    if arguments.kwarg:
        yield f"**{describe(arguments.kwarg)}"


def _attrs_parameters(cls: Definition) -> Iterator[str]:
    for name, field in members(cls).items():
        if not isinstance(field.node, ast.AnnAssign) or "init=False" in ast.unparse(field.node):
            continue
        options = {each.arg: each.value for each in getattr(field.node.value, "keywords", ())}
        default = options.get("default", field.node.value)
        text = f"{name.lstrip('_')}: {type_of(field)}"
        yield f"{text} = {_default(default, field.module)}" if default else text


def _default(node: ast.expr, module: str) -> str:
    """Return a default's value, or ``...`` for one that a caller cannot write, as a stub does."""
    if isinstance(node, ast.Name) and (constant := find(f"{module}.{node.id}")):
        if isinstance(constant.node, ast.FunctionDef):
            return node.id
        return _default(constant.node.value, constant.module)
    return "..." if isinstance(node, ast.Call | ast.Lambda | ast.Attribute) else _source(node)


def _expanded(annotation: ast.expr, module: str) -> str:
    return _source(_AliasExpander(module).visit(deepcopy(annotation)))


def _source(node: ast.expr) -> str:
    return ast.unparse(node).replace("'", '"')


class _AliasExpander(ast.NodeTransformer):
    def __init__(self, module: str) -> None:
        self._module = module

    def visit_Name(self, node: ast.Name) -> ast.expr:
        if node.id in PUBLIC_TYPES:
            return ast.Name(PUBLIC_TYPES[node.id])
        alias = find(f"{self._module}.{node.id}")
        value = getattr(alias.node, "value", None) if alias else None
        if isinstance(value, ast.BinOp | ast.Subscript):
            return ast.Name(_expanded(value, alias.module))
        return node

    def visit_Constant(self, node: ast.Constant) -> ast.expr:
        is_forward_reference = isinstance(node.value, str)
        return ast.Name(node.value) if is_forward_reference else node

    def visit_Subscript(self, node: ast.Subscript) -> ast.expr:
        if ast.unparse(node.value) == "Literal":
            return node
        self.generic_visit(node)
        generic = ast.unparse(node.value)
        if generic == "ClassVar":
            return node.slice
        # An expanded alias already shows its type variable.
        return node.value if "[" in generic else node
