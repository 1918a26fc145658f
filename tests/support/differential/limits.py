"""Generates values just beyond the limits that Holdfast declares for its parameters."""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from support.node.core_node import CoreNode
from support.node.declared import mounted

from holdfast.core.mounts.paths import Pattern
from holdfast.core.mounts.router import MountedEngine
from holdfast.core.plugin import Field, Operation, Text
from holdfast.core.plugin.fields import INTEGER_MAX
from holdfast.core.plugin.forms import Networks
from holdfast.server.plugins import load


async def mount_everything() -> Sequence[MountedEngine]:
    """Return the declarations of the built-in mounts, and of every plugin at the path of its type."""
    plugins = load(())
    node = await CoreNode(
        engines=[plugin.engine for plugin in plugins if plugin.kind == "secret" and plugin.type != "kv"],
        methods=[plugin.engine for plugin in plugins if plugin.kind == "auth"],
    ).bootstrap()
    for plugin in plugins:
        await node.ask("update", f"sys/{'auth' if plugin.kind == 'auth' else 'mounts'}/{plugin.type}")
    await node.ask("update", "sys/mounts/kv-v2", {"type": "kv", "options": {"version": "2"}})
    return await mounted(node, "")


def find_fields(mounts: Sequence[MountedEngine], path: str) -> Mapping[str, Field]:
    """Return the parameters of a write in Vault mode; none if only a complete node has the path."""
    for mount in sorted(mounts, key=lambda mount: -len(mount.path)):
        if f"{path}/".startswith(mount.path):
            segments = path.split("/")[mount.path.count("/") :]
            for spec in mount.specs:
                write = spec.operations.get(Operation.UPDATE) or spec.operations.get(Operation.CREATE)
                if write and Pattern.compile(spec.pattern).match(segments, Operation.UPDATE) is not None:
                    return write.vault_fields or write.fields
    return {}


def exceed(field: Field, sample: Any) -> Iterator[tuple[str, Any]]:
    """Yield the name of each limit of a parameter, and a value like the sample that exceeds it."""
    field = field.unwrapped()
    limits = {name: value for name, value in vars(field).items() if name.endswith(("_max", "maximum"))}
    for name, limit in limits.items():
        if limit not in (None, INTEGER_MAX) and not getattr(field, "choices", ()):
            yield f"{name}={limit}", _of_size(field, name, limit + 1, sample)


def _of_size(field: Field, limit: str, size: int, sample: Any) -> Any:
    is_map = "object" in field.schema().get("type", "") and not isinstance(field, Text)
    match limit:
        case "maximum":
            return size
        case "key_bytes_max":
            return {"k" * size: "v"}
        case "value_bytes_max" | "bytes_max" if is_map:
            return {"k": "v" * size}
        case "bytes_max":
            text = str(sample[0] if isinstance(sample, list) else sample)
            return text.ljust(size, "\n" if text.rstrip().endswith(("}", "]", "-----")) else "a")
        case "count_max" if is_map:
            return {f"k{number}": "v" for number in range(size)}
        case "count_max" if isinstance(field, Networks):
            return [f"{ipaddress.ip_address('127.0.0.0') + 2 * number}/31" for number in range(size)]
        case "count_max":
            first = sample[0] if isinstance(sample, list) and sample else sample
            return [f"{first}{number}" for number in range(size)]
    raise AssertionError(f"no value is generated for the limit {limit} of {type(field).__name__}")
