"""A complete node.yaml, and the settings that its schema has."""

from collections.abc import Iterator

from msgspec import inspect as types
from support.inputs.empty_values import Location

from holdfast.server.config import NodeConfig

MEMBER = {"node_id": "n1", "cluster_address": "127.0.0.1:8201", "api_address": "127.0.0.1:8200"}
PROVIDERS = {
    "transit": {"token_file": "token"},
    "awskms": {},
    "azurekeyvault": {},
    "gcpckms": {},
    "pkcs11": {"module": "hsm.so", "pin_file": "pin"},
    "age": {"identity_file": "identity"},
}
NODE_YAML = {
    "node_id": "n1",
    "data_dir": "data",
    "api": {
        "bind": "127.0.0.1:8200",
        "tls": {"cert_file": "api.crt", "key_file": "api.key"},
        "listeners": [{"bind": "unix:api.sock"}],
    },
    "cluster": {"bind": "127.0.0.1:8201", "initial_members": [MEMBER]},
    "metrics": {"bind": "127.0.0.1:8202"},
    "seal": {"providers": {kind: {"type": kind, **entry} for kind, entry in PROVIDERS.items()}},
    "snapshots": {"target": "s3://backups"},
    "audit": {"devices": [{"type": "file"}]},
    "outbound_proxy": {"url": "http://127.0.0.1:3128"},
    "hsm": {"token": "keys", "module": "hsm.so", "pin_file": "pin"},
    "initialize": {"pgp_keys": ["file://key"], "requests": [{"name": "first", "path": "sys/auth/userpass"}]},
}
"""Has every optional section, so that an empty value in one is the only mistake."""


def find_settings() -> Iterator[tuple[Location, set[str]]]:
    """Yield the location of each setting and section, and its types, such as {"int"} or {"list"}."""
    return _find_settings(types.type_info(NodeConfig), ())


def _find_settings(kind: types.Type, location: Location) -> Iterator[tuple[Location, set[str]]]:
    if isinstance(kind, types.UnionType):
        for option in kind.types:
            yield from _find_settings(option, location)
    elif isinstance(kind, types.VarTupleType):
        yield from _find_settings(kind.item_type, (*location, 0))
    elif isinstance(kind, types.DictType) and isinstance(kind.value_type, types.UnionType):
        for option in kind.value_type.types:
            if isinstance(option, types.StructType):
                yield from _find_settings(option, (*location, option.tag))
    elif isinstance(kind, types.StructType):
        for field in kind.fields:
            yield (*location, field.encode_name), _name_types(field.type)
            yield from _find_settings(field.type, (*location, field.encode_name))


def _name_types(kind: types.Type) -> set[str]:
    options = kind.types if isinstance(kind, types.UnionType) else (kind,)
    names = {type(option).__name__.removesuffix("Type").lower() for option in options}
    return {"list" if name == "vartuple" else name for name in names} - {"none"}
