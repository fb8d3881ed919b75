"""Makes every mutant of a service's methods: a dropped condition or statement, or a changed comparison or sign."""

import ast
import copy
import inspect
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
NEARBY = {ast.Gt: ast.GtE, ast.NotEq: ast.Lt, ast.Eq: ast.GtE}


class Mutant(NamedTuple):
    """A service with one change, which `name` describes."""

    name: str
    tree: ast.Module

    def service(self):
        """Return a new instance of the changed service."""
        names = {"__name__": __name__}
        exec(compile(ast.fix_missing_locations(self.tree), self.name, "exec"), names)
        return names["Service"]()


def mutants(module):
    """Return the mutants of the class `Service` in a module, after the unchanged service."""
    tree, found = ast.parse(inspect.getsource(module)), {}
    for number, (method, node) in enumerate(_nodes(tree)):
        for changed in _changes(node):
            mutated = copy.deepcopy(tree)
            _Replace(_nodes(mutated)[number][1], changed).visit(mutated)
            name = f"{module.FACET}.{method}: {_line(node)} → {_line(changed)}"
            found.setdefault(
                ast.dump(mutated), Mutant(name + "'" * sum(name in each.name for each in found.values()), mutated)
            )
    return [Mutant(f"{module.FACET}: unchanged", tree), *found.values()]


def _nodes(tree):
    service = next(node for node in tree.body if getattr(node, "name", "") == "Service")
    methods = [node for node in service.body if isinstance(node, ast.FunctionDef) and node.name != "__init__"]
    return [(method.name, node) for method in methods for statement in method.body for node in ast.walk(statement)]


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
