"""A change to a named function, located by its structure. README.md has the rules."""

import ast
import builtins
from dataclasses import dataclass
from typing import Any

from mutants.patterns import find, identifiers, rename, variables

DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)


class DoesNotApply(Exception):
    """An edit no longer matches the source."""


@dataclass(frozen=True)
class Edit:
    """Replaces the one occurrence of a pattern in a function."""

    file: str
    function: str
    """A qualified name, such as `Journal.truncate`. Empty for code outside any definition."""
    pattern: str
    replacement: str

    def applied(self, text: str) -> str:
        """Return the edited source, without its comments. Raises DoesNotApply."""
        module = ast.parse(text)
        self.apply(module)
        return ast.unparse(module)

    def apply(self, module: ast.Module) -> None:
        """Edit a module in place. Raises DoesNotApply."""
        pattern, replacement = ast.parse(self.pattern), ast.parse(self.replacement)
        old: list[Any] = pattern.body
        new: list[Any] = replacement.body
        if all(len(body) == 1 and isinstance(body[0], ast.Expr) for body in (old, new)):
            old, new = [old[0].value], [new[0].value]
        names = identifiers(pattern)
        matches = [match for scope in self._scopes(module) for match in find(old, scope, names & identifiers(scope))]
        matches = [match for match in matches if not match.names] or matches
        if len(matches) != 1:
            raise self._error(f"`{self.pattern}` matches {len(matches)} times instead of once")
        # A NameError would fail the tests, and so pass for a detected mutant.
        unbound = variables(replacement) - identifiers(pattern) - vars(builtins).keys()
        if unbound and (undefined := unbound - identifiers(module)):
            raise self._error(f"the replacement uses {sorted(undefined)}, which the file no longer has")
        rename(replacement, self._new_name(module, matches[0].parent) | matches[0].names)
        matches[0].replace(new)

    def _new_name(self, module: ast.Module, matched: ast.AST) -> dict[str, str]:
        """Map the function to its new name if it was renamed, because the replacement may call it through `super()`."""
        name = self.function.rpartition(".")[2]
        if name not in self.replacement or name in identifiers(module):
            return {}
        definitions = (node for node in ast.walk(module) if isinstance(node, DEFINITIONS))
        enclosing = [node.name for node in definitions if matched in ast.walk(node)]
        return {name: enclosing[-1]} if enclosing else {}

    def _scopes(self, module: ast.Module) -> list[ast.AST]:
        """Return the definitions that fit the qualified name, ignoring any part of it that was renamed."""
        scopes: list[ast.AST] = [module]
        for name in self.function.split("."):
            nodes = (node for scope in scopes for node in ast.walk(scope))
            scopes = [node for node in nodes if isinstance(node, DEFINITIONS) and node.name == name] or scopes
        return scopes

    def _error(self, cause: str) -> DoesNotApply:
        return DoesNotApply(f"{self.file}, {self.function or 'top level'}: {cause}. Update the mutant.")
