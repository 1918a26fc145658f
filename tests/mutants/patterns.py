"""Matches a fragment of Python against a syntax tree, and builds its replacement."""

import ast
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

_IDENTIFIER_FIELDS = ("id", "attr", "arg", "name", "asname")


def _identifier_fields(tree: ast.AST) -> Iterator[tuple[ast.AST, str, str]]:
    for node in ast.walk(tree):
        for key in node._fields:
            if key in _IDENTIFIER_FIELDS and isinstance(name := getattr(node, key), str):
                yield node, key, name


def identifiers(tree: ast.AST) -> set[str]:
    """Return the names of all variables, attributes, parameters and definitions."""
    return {name for _, _, name in _identifier_fields(tree)}


def variables(tree: ast.AST) -> set[str]:
    """Return the variables that a fragment reads and does not assign."""
    names = [node for node in ast.walk(tree) if isinstance(node, ast.Name)]
    assigned = {name.id for name in names if isinstance(name.ctx, ast.Store)}
    parameters = {node.arg for node in ast.walk(tree) if isinstance(node, ast.arg)}
    return {name.id for name in names} - assigned - parameters


def rename(tree: ast.AST, names: Mapping[str, str]) -> None:
    """Replace identifiers in place."""
    for node, key, name in _identifier_fields(tree):
        setattr(node, key, names.get(name, name))


def _is_ellipsis(block: object) -> bool:
    match block:
        case [ast.Expr(ast.Constant(value))]:
            return value is ...
    return False


@dataclass
class Match:
    """A position in a tree, and what a pattern's wildcards stand for there."""

    parent: ast.AST
    key: str
    span: slice | None
    """The range within the parent's field, if that is a list."""
    fixed: set[str]
    """The identifiers that match only themselves. Each other one matches one new name throughout."""
    names: dict[str, str] = field(default_factory=dict)
    blocks: list[list[ast.stmt]] = field(default_factory=list)
    """What each `...` matched, in order."""

    def unify(self, pattern: Any, code: Any, key: str = "") -> bool:
        """Compare a pattern with code, and bind its wildcards."""
        if type(pattern) is not type(code):
            return False
        if isinstance(pattern, ast.AST):
            return all(self.unify(value, getattr(code, name), name) for name, value in ast.iter_fields(pattern))
        if _is_ellipsis(pattern):
            self.blocks.append(code)
            return True
        if isinstance(pattern, list):
            return len(pattern) == len(code) and all(map(self.unify, pattern, code, strict=True))
        if key in _IDENTIFIER_FIELDS and isinstance(pattern, str) and pattern not in self.fixed:
            return code not in self.fixed and self.names.setdefault(pattern, code) == code
        return bool(pattern == code)

    def replace(self, nodes: list[Any]) -> None:
        """Put nodes in the place of the matched code."""
        for node in nodes:
            self._restore_blocks(node)
        if self.span is None:
            setattr(self.parent, self.key, nodes[0])
        else:
            getattr(self.parent, self.key)[self.span] = nodes

    def _restore_blocks(self, node: ast.AST) -> None:
        for key, value in ast.iter_fields(node):
            if _is_ellipsis(value):
                setattr(node, key, self.blocks.pop(0))
            elif isinstance(value, list):
                for child in value:
                    if isinstance(child, ast.AST):
                        self._restore_blocks(child)


def find(pattern: list[Any], scope: ast.AST, fixed: set[str]) -> Iterator[Match]:
    """Yield each occurrence of one expression, or of consecutive statements."""
    for parent in ast.walk(scope):
        for key, value in ast.iter_fields(parent):
            children = value if isinstance(value, list) else [value]
            for start, child in enumerate(children):
                if type(child) is type(pattern[0]):
                    span = slice(start, start + len(pattern))
                    match = Match(parent, key, span if children is value else None, fixed)
                    if match.unify(pattern, children[span]):
                        yield match
