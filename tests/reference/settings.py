"""The reference of node.yaml. Keys, types and defaults come from `NodeConfig`, and descriptions from settings.yaml."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import yaml
from msgspec import inspect as types

from holdfast.server.config import NodeConfig
from holdfast.server.settings.scopes import CLUSTER_SETTINGS, NODE_SETTINGS
from reference.markdown import literal, page, table

DESCRIPTIONS = Path(__file__).with_suffix(".yaml")

INTRODUCTION = """\
[Configuration](../operations/configure.md) has a complete example. Unknown and duplicate keys are errors. Relative
paths start at the directory of node.yaml. A duration is a number of seconds or a string such as `1h30m`.
`010` and `23:00` are text, not numbers. A required key
inside an optional section is required only if the section is present.

A setting with the scope `node` may differ between members. Members [compare](../operations/members.md#cluster-settings)
those with the scope `cluster`. For `all clusters`, the activation of a secondary compares them too."""

SCALARS = {types.StrType: "string", types.IntType: "integer", types.FloatType: "number", types.BoolType: "boolean"}


def pages() -> dict[str, str]:
    """Return the page of all settings, by file name. Raise ValueError if settings.yaml does not match the keys."""
    descriptions = yaml.safe_load(DESCRIPTIONS.read_text())
    settings = list(_settings("", types.type_info(NodeConfig)))
    if mismatched := {key for key, _, _ in settings} ^ set(descriptions):
        raise ValueError(f"add or remove the descriptions of these keys in {DESCRIPTIONS}: {sorted(mismatched)}")
    rows = (
        [f"`{key}`", type_name, default, *scopes_of(key), descriptions[key]] for key, type_name, default in settings
    )
    return {
        "node-yaml.md": page("node.yaml", INTRODUCTION, table(["key", "type", "default", "scope", "description"], rows))
    }


def list_keys() -> list[str]:
    """Return every key of node.yaml."""
    return [key for key, _, _ in _settings("", types.type_info(NodeConfig))]


def scopes_of(key: str) -> list[str]:
    """Return the scopes that are declared for a key or its sections."""
    scopes = [(name, "all clusters" if one.across_clusters else "cluster") for name, one in CLUSTER_SETTINGS.items()]
    scopes += [(name, "node") for name in NODE_SETTINGS]
    return [scope for name, scope in scopes if f"{key}.".startswith((f"{name}.", f"{name}[]"))]


def _settings(prefix: str, kind: types.Type) -> Iterator[tuple[str, str, str]]:
    """Yield the key, type and default of each setting in a section."""
    if isinstance(kind, types.StructType):
        for field in kind.fields:
            key = f"{prefix}.{field.encode_name}".lstrip(".")
            yield from list(_settings(key, field.type)) or [(key, _type_name(field.type), _default(field))]
    elif isinstance(kind, types.UnionType):
        variants = [variant for variant in kind.types if isinstance(variant, types.StructType)]
        for variant in variants:
            yield from _settings(f"{prefix}({variant.tag})" if len(variants) > 1 else prefix, variant)
    elif isinstance(kind, types.VarTupleType):
        yield from _settings(f"{prefix}[]", kind.item_type)
    elif isinstance(kind, types.DictType):
        yield from _settings(f"{prefix}.NAME", kind.value_type)


def _type_name(kind: types.Type) -> str:
    if isinstance(kind, types.LiteralType):
        return ", ".join(map(literal, sorted(kind.values)))
    if isinstance(kind, types.UnionType):
        names = [_type_name(variant) for variant in kind.types if not isinstance(variant, types.NoneType)]
        return "duration" if set(names) == {"string", "integer", "number"} else " or ".join(names)
    return (SCALARS | {types.VarTupleType: "list", types.DictType: "map", types.AnyType: "any"})[type(kind)]


def _default(field: types.Field) -> str:
    if field.required:
        return "required"
    return "" if field.default in (msgspec.NODEFAULT, None, "", ()) else literal(field.default)
