"""Makes every mutant of a module's methods: a dropped condition or statement, or a changed comparison or sign."""

import ast
import copy
import inspect
from types import ModuleType
from typing import NamedTuple

SWAPS = {
    **dict.fromkeys((ast.Lt, ast.LtE), ast.Gt),
    **dict.fromkeys((ast.Gt, ast.GtE), ast.Lt),
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.Is: ast.IsNot,
    ast.In: ast.NotIn,
    ast.NotIn: ast.In,
}
HARMLESS = "keeps its promises: "
"""Begins the label of a mutant that does not count."""
NEARBY = {ast.Gt: ast.GtE, ast.NotEq: ast.Lt, ast.Eq: ast.GtE}


class Mutant(NamedTuple):
    """A module with one change, which `name` describes: `changed` replaces the node with this `number`."""

    name: str
    module: ModuleType
    number: int = -1
    changed: ast.AST | None = None

    def tree(self):
        """Return the syntax tree of the changed module."""
        tree = ast.parse(inspect.getsource(self.module))
        if self.changed is not None:
            _Replace(_nodes(tree)[self.number][1], self.changed).visit(tree)
        return ast.fix_missing_locations(tree)

    def names(self):
        """Return the globals of a copy of the changed module."""
        names = {"__name__": self.module.__name__}
        exec(compile(self.tree(), self.module.__file__, "exec"), names)
        return names

    def service(self):
        """Return a new instance of the changed class `Service`."""
        return self.names()["Service"]()

    def plant(self):
        """Change the methods of the real module, for the rest of this process."""
        for name, copied in self.names().items():
            is_own = isinstance(copied, type) and copied.__module__ == self.module.__name__
            for key, member in vars(copied).items() if is_own else ():
                new, old = (_function(each) for each in (member, vars(getattr(self.module, name)).get(key)))
                if inspect.isfunction(new) and new.__code__.co_filename == self.module.__file__:
                    old.__code__ = new.__code__


def _function(member):
    return getattr(member, "fget", None) or getattr(member, "__func__", member)


def mutants(module, prefix):
    """Return the mutants of a module's classes, after the unchanged module. Their names begin with `prefix`."""
    tree, found = ast.parse(inspect.getsource(module)), []
    for number, (method, node) in enumerate(_nodes(tree)):
        for changed in _changes(node):
            name = f"{prefix}.{method}: {_line(node)} → {_line(changed)}"
            found.append(Mutant(name + "'" * sum(name in each.name for each in found), module, number, changed))
    return [Mutant(f"{prefix}: unchanged", module), *found]


def _nodes(tree):
    members = [member for node in tree.body if isinstance(node, ast.ClassDef) for member in node.body]
    methods = [node for node in members if isinstance(node, ast.FunctionDef) and node.name != "__init__"]
    statements = [(each.name, node) for each in methods for node in each.body[bool(ast.get_docstring(each)) :]]
    return [(name, node) for name, statement in statements for node in ast.walk(statement)]


def _changes(node):
    match node:
        case ast.Assign(targets=[ast.Name()]):
            pass  # without it, the method only raises NameError
        case ast.Assign() | ast.AugAssign() | ast.Expr() | ast.Raise() | ast.Return():
            yield ast.Pass()
        case ast.BoolOp(op=op, values=values):
            yield from values
            yield ast.BoolOp(ast.Or() if isinstance(op, ast.And) else ast.And(), values)
        case ast.Compare(left=left, ops=[op], comparators=right):
            yield from (ast.Compare(left, [table[type(op)]()], right) for table in (SWAPS, NEARBY) if type(op) in table)
            yield from (ast.Constant(True), ast.Constant(False))
        case ast.BinOp(left=left, op=ast.Add(), right=right):
            yield from (ast.BinOp(left, ast.Sub(), right), left)
        case ast.Constant(value=bool(value)):
            yield ast.Constant(not value)


def _line(node):
    return ast.unparse(node).replace("self.", "")


class _Replace(ast.NodeTransformer):
    def __init__(self, old, new):
        self._old, self._new = old, new

    def visit(self, node):
        return copy.deepcopy(self._new) if node is self._old else self.generic_visit(node)
