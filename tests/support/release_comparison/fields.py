"""Flattens a response into fields that can be compared one by one."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

from support.release_comparison.credentials import count_private_keys, describe_credential

Fields = Mapping[str, tuple[Any, ...]]
"""The values at each dotted path. A list of scalars is one field. `*` replaces a random key or position."""

HAS_PRIVATE_KEY = "has_private_key"
"""True once for each key in the response, including its messages."""

_MESSAGES = {"errors", "warnings", "error.message", "error_description", "Message", "message", "detail"}
"""Text for people, which may be reworded."""

_IDENTIFIER = re.compile(r"[0-9a-f]{8}|([0-9a-f]{2}[:-]){8}|[A-Za-z0-9]{24}")


def flatten(body: Mapping[str, Any]) -> Fields:
    found = defaultdict(list)
    for name, value in body.items():
        for path, leaf in _walk(name, value):
            found[path].append(leaf)
    fields = {path: tuple(sorted(leaves, key=repr) if "*" in path else leaves) for path, leaves in found.items()}
    return fields | {HAS_PRIVATE_KEY: (True,) * count_private_keys(body) or (False,)}


def _walk(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    if path in _MESSAGES:
        return
    if isinstance(value, dict):
        yield path, {}
        for name, member in value.items():
            yield from _walk(f"{path}.{'*' if _IDENTIFIER.search(name) else name}", member)
    elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
        yield path, [{}] * len(value)
        is_ordered = path.endswith("batch_results")  # other lists may be sorted by random IDs
        for index, item in enumerate(value):
            yield from _walk(f"{path}.{index if is_ordered else '*'}", item)
    else:
        yield path, value
        if isinstance(value, str):
            for name, content in describe_credential(value).items():
                yield from _walk(f"{path}.{name}", content)
