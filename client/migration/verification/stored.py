"""Reads the objects that a snapshot's records describe.

This is deliberately separate from the translators. Verification that used their output would not notice a record that
they skip or a value that they convert incorrectly. Each function omits a record that it cannot decode: the import has
reported it, and if the cluster nevertheless has the object, that is a difference.
"""

import hashlib
import hmac
import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.fields import parse_time
from holdfast.client.migration.snapshot.layout import Mount, Namespace
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.records import Records, decompress, parse_json
from holdfast.client.migration.verification.stores import Data
from holdfast.common.migration.properties import digest, select

TOKENS, LEASES = "sys/token/id/", "sys/expire/id/"
_NANOSECONDS = 10**9


def read_objects(records: Records, prefix: str) -> Iterator[tuple[str, Data]]:
    """Yield the name and the content of each JSON object under a prefix."""
    for name in records.names(prefix):
        with suppress(*DECODING_ERRORS):
            yield name, dict(records.json(prefix + name))


# --- KV


def read_secrets(mount: Mount) -> Iterator[tuple[str, Data]]:
    """Yield each secret of a KV mount in the form of the cluster's digests."""
    if mount.options.get("version") != "2":
        for path, data in read_objects(mount.records, ""):
            yield path, {"data": digest(data).hex()}
        return
    records, salt = _versioned_records(mount), b""
    with suppress(*DECODING_ERRORS):
        salt = records.read("salt")
    for name in records.names("metadata/"):
        with suppress(*DECODING_ERRORS):
            metadata = records.message(f"metadata/{name}")
            path = metadata.string(1)
            properties: dict[str, Any] = {
                "current_version": metadata.integer(3),
                "max_versions": metadata.integer(7),
                "cas_required": metadata.flag(8),
                "custom_metadata": metadata.string_map(10),
            }
            for entry in metadata.messages(2):
                number, version = entry.integer(1), entry.message(2)
                key = hashlib.sha256(salt + f"{path}|{number}".encode()).hexdigest()
                properties[f"version {number}"] = _read_version(records, f"versions/{key[:3]}/{key[3:]}", version)
            yield path, properties


def _read_version(records: Records, name: str, version: Message) -> list[Any] | None:
    if version.flag(3):
        return None
    try:
        return [version.message(2).integer(1), digest(parse_json(records.message(name).blob(1))).hex()]
    except DECODING_ERRORS:
        return [0, ""]


def read_kv_config(mount: Mount) -> Data:
    """Return the configuration of a KV version 2 mount."""
    with suppress(*DECODING_ERRORS):
        config = _versioned_records(mount).message("config")
        return {"max_versions": config.integer(1) or None, "cas_required": config.flag(2) or None}
    return {"max_versions": None, "cas_required": None}


def _versioned_records(mount: Mount) -> Records:
    return mount.records.under(f"{mount.entry.get('backend_aware_uuid')}/")


# --- tokens and leases


@dataclass(slots=True)
class Token:
    """A service token."""

    namespace: str
    record: str
    accessor: str
    parent: str
    cubbyhole: str
    valid_until: float
    """The earliest expiration of the token and its ancestors in Unix seconds; 0 if one of them is revoked."""
    properties: dict[str, Any]


def read_tokens(namespaces: Sequence[Namespace]) -> dict[str, Token]:
    """Return the tokens of all namespaces by ID, including those that Vault has yet to delete."""
    tokens: dict[str, Token] = {}
    for namespace in namespaces:
        records = namespace.records
        leases = {name.rpartition("/")[2].partition(".")[0]: name for name in records.names(LEASES)}
        for name, stored in read_objects(records, TOKENS):
            with suppress(*DECODING_ERRORS):
                lease = records.json(LEASES + leases[name]) if name in leases else {}
                tokens[stored["id"]] = _to_token(namespace.path, name, stored, parse_time(lease.get("expire_time")))
    for token in tokens.values():
        ancestor, seen = token, {token.record}
        while ancestor.parent and token.valid_until:
            parent = tokens.get(ancestor.parent)
            if parent is None or parent.record in seen:
                token.valid_until = 0
                break
            if parent.namespace != token.namespace:  # the cluster stores such a token as an orphan with a hard limit
                for name in ("orphan", "expire_time", "explicit_max_ttl") if ancestor is token else ():
                    del token.properties[name]
            token.valid_until = min(token.valid_until, parent.valid_until)
            ancestor = parent
            seen.add(parent.record)
    return tokens


def _to_token(namespace: str, record: str, stored: Data, expires: datetime | None) -> Token:
    uses = min(filter(None, (stored.get("num_uses"), stored.get("NumUses"))), default=0)
    limit = min(filter(None, (stored.get("explicit_max_ttl"), stored.get("ExplicitMaxTTL"))), default=0)
    is_permanent = stored["policies"] == ["root"] and not stored.get("ttl")
    valid_until = 0 if uses < 0 else expires.timestamp() if expires else math.inf if is_permanent else 0
    properties = {
        "policies": frozenset(stored["policies"] or ()),
        "entity_id": stored.get("entity_id") or "",
        "num_uses": uses,
        "orphan": not stored.get("parent"),
        "expire_time": expires,
        "explicit_max_ttl": math.ceil(limit / _NANOSECONDS),
        "bound_cidrs": bool(stored.get("bound_cidrs")),
    }
    parent, cubbyhole = str(stored.get("parent") or ""), str(stored.get("cubbyhole_id") or "")
    return Token(namespace, record, str(stored["accessor"]), parent, cubbyhole, valid_until, properties)


def read_leases(namespace: Namespace, mount: Mount) -> Iterator[tuple[str, Data]]:
    """Yield the leases of a mount's dynamic secrets, by their IDs without the mount's path."""
    for name, lease in read_objects(namespace.records, LEASES + mount.path):
        with suppress(*DECODING_ERRORS):
            if lease.get("secret"):
                yield name, {"expire_time": parse_time(lease["expire_time"])}


def read_secret_ids(mount: Mount, name: str, role: Data) -> Iterator[tuple[str, Data]]:
    """Yield the secret IDs of an AppRole by accessor. Vault rejects one whose accessor it has already deleted."""
    folder = hmac.new(str(role.get("hmac_key")).encode(), name.encode(), "sha256").hexdigest()
    for _, stored in read_objects(mount.records, f"{role.get('secret_id_prefix') or 'secret_id/'}{folder}/"):
        with suppress(*DECODING_ERRORS):
            index = hashlib.sha256(mount.records.read("salt") + stored["secret_id_accessor"].encode()).hexdigest()
            if f"accessor/{index}" not in mount.records and f"accessor_local/{index}" not in mount.records:
                continue
            uses = stored.get("secret_id_num_uses") or stored.get("SecretIDNumUses") or None
            expires = parse_time(stored.get("expiration_time"))
            yield str(stored["secret_id_accessor"]), {"secret_id_num_uses": uses, "expiration_time": expires}


# --- identity


def read_identities(mount: Mount) -> tuple[dict[str, Data], dict[str, Data]]:
    """Return the entities and the groups by ID. An entity's `group_ids` includes the groups that it inherits."""
    groups: dict[str, Data] = {}
    parents: dict[str, list[str]] = defaultdict(list)
    for group_id, group in _read_buckets(mount.records, "packer/group/buckets/"):
        with suppress(*DECODING_ERRORS):
            fields = {"name": group.string(2), "policies": group.strings(3), "metadata": group.string_map(6)}
            groups[group_id] = select(fields, *fields) or {}
            parents[group_id] += group.strings(4)
            for entity_id in group.strings(5):
                parents[entity_id].append(group_id)
    local = dict(_read_buckets(mount.records, "packer/local-aliases/buckets/"))
    entities: dict[str, Data] = {}
    for entity_id, entity in _read_buckets(mount.records, "packer/buckets/"):
        with suppress(*DECODING_ERRORS):
            group_ids = list(parents.get(entity_id, ()))
            for group_id in group_ids:  # the list grows during the loop
                group_ids += [parent for parent in parents[group_id] if parent in groups and parent not in group_ids]
            properties = {
                "name": entity.string(3),
                "disabled": entity.flag(11),
                "policies": entity.strings(8),
                "metadata": entity.string_map(4),
                "group_ids": group_ids,
                "merged_entity_ids": entity.strings(7),
            }
            aliases = (*entity.messages(1), *local.get(entity_id, Message(b"")).messages(1))
            described = {alias.string(1): _describe_alias(alias) for alias in aliases}
            entities[entity_id] = {**(select(properties, *properties) or {}), "aliases": described}
    return entities, groups


def _describe_alias(alias: Message) -> Data | None:
    fields: dict[str, Any] = {"id": alias.string(1), "name": alias.string(7), "mount_accessor": alias.string(4)}
    fields |= {"metadata": alias.string_map(6), "custom_metadata": alias.string_map(12)}
    return select(fields, *fields)


def _read_buckets(records: Records, prefix: str) -> Iterator[tuple[str, Message]]:
    for bucket in records.names(prefix):
        with suppress(*DECODING_ERRORS):
            for item in Message(decompress(records.read(prefix + bucket))).messages(2):
                yield item.string(1), item.message(2).message(2)
