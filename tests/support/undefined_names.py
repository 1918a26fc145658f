"""Finds names that a module uses without defining them, with which an injected bug would merely crash."""

import builtins
import symtable

_PREDEFINED = {*dir(builtins), "__file__", "__conditional_annotations__"}


def undefined_names(source: str) -> set[str]:
    """Return the global names that `source` reads, but neither assigns nor imports."""
    module = symtable.symtable(source, "<source>", "exec")
    defined = {symbol.get_name() for symbol in module.get_symbols() if symbol.is_assigned() or symbol.is_imported()}
    used = set()
    scopes = [module]
    while scopes:
        scope = scopes.pop()
        scopes += scope.get_children()
        used |= {symbol.get_name() for symbol in scope.get_symbols() if symbol.is_referenced() and symbol.is_global()}
    return used - defined - _PREDEFINED
