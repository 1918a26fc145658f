"""The cluster's settings on their way from the leader to the node.yaml of a joining node."""

import re
from typing import Any

import msgspec
import yaml

from holdfast.server.config import NodeConfig
from holdfast.server.settings.scopes import CLUSTER_SETTINGS, read_values

NOT_SENT = (
    "the cluster runs a release that sends no settings: copy those with the scope `cluster`"
    " (docs/reference/node-yaml.md), such as audit, snapshots and max_lease_ttl, from a member"
)

_MERGE_LINE = "<<:  # copied from the cluster; a key outside this block replaces the whole key inside it"


class _Copy(msgspec.Struct, frozen=True):
    values: dict[str, Any]
    needs: dict[str, str]
    """What the operator must supply, by key."""


def export_settings(config: NodeConfig) -> str:
    """Return, as JSON, the cluster settings that are not at their defaults. It contains no credentials."""
    copy = _Copy({}, {})
    for key, value, is_default in read_values(config):
        if is_default:
            continue
        setting = CLUSTER_SETTINGS[key]
        if (copied := setting.copied(value)) is not None:
            copy.values[key] = copied
        if need := setting.needs(value):
            copy.needs[key] = need
    return msgspec.json.encode(copy).decode()


def apply_settings(exported: str, document: dict[str, Any]) -> list[str]:
    """Add the result of `export_settings` to a node.yaml document, and return what the operator must supply."""
    if not exported:
        return [NOT_SENT]
    copy = msgspec.json.decode(exported, type=_Copy)
    for key, value in copy.values.items():
        if key not in CLUSTER_SETTINGS:
            copy.needs[key] = "not copied; install the cluster's release, and add it"
            continue
        *parents, name = key.split(".")
        section = document
        for parent in parents:
            section = section.setdefault(parent, {})
        section[name] = value
    return [f"{key}: {need}" for key, need in copy.needs.items()]


def format_document(own: dict[str, Any], copied: dict[str, Any]) -> str:
    """Return node.yaml, with the copied settings under merge keys, so that a script can still append its own."""
    text = yaml.safe_dump(_attach(own, copied), sort_keys=False)
    return re.sub(r"(?m)^( *)'<<':$", rf"\1{_MERGE_LINE}", text)  # PyYAML quotes the key, which makes it plain text


def _attach(own: dict[str, Any], copied: dict[str, Any]) -> dict[str, Any]:
    sections = {key: _attach(own[key], value) for key, value in copied.items() if isinstance(own.get(key), dict)}
    added = {key: value for key, value in copied.items() if key not in own}
    return own | sections | ({"<<": added} if added else {})
