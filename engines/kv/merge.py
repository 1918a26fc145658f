"""Pure functions on JSON documents: merge patch and subkeys.

The parser limits nesting depth, so recursion is safe.
"""

from typing import Any


def merge_patch(target: Any, patch: Any) -> Any:
    """Apply a JSON merge patch (RFC 7396, section 2) without modifying either argument.

    null removes a key, an object is merged, and any other value replaces the target.
    """
    if not isinstance(patch, dict):
        return patch
    merged = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            merged.pop(name, None)
        else:
            merged[name] = merge_patch(merged.get(name), value)
    return merged


def subkeys(document: dict[str, Any], depth: int) -> dict[str, Any]:
    """Return a document's key structure, with None for non-objects, empty objects and objects below `depth` levels.

    A depth of 0 means no limit.
    """
    return {
        name: subkeys(value, depth - 1 if depth else 0) if isinstance(value, dict) and value and depth != 1 else None
        for name, value in document.items()
    }
