"""Entities, groups and their aliases, with their original IDs.

An entity is never simply left out, because its next login would create a new one, without the disabled state, the MFA
requirement or the policies that deny access. An entity that cannot be carried over exactly is imported as disabled.
If even that fails, or a group or the MFA settings fail, the namespace's auth methods and login tokens are withheld.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, MalformedRecord, Unsupported
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.records import Records, decompress
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import mfa, oidc

_STORE = "identity store"

_OWN_ENTITY_PATH = "identity/entity/name/{{identity.entity.name}}"
"""A rule in Vault's default policy, which follows a renamed entity."""

_ENTITY_NAME_TEMPLATE = re.compile(r"\{\{\s*identity\.entity\.name\s*\}\}")

_Items = Iterator[tuple[str, dict[str, Any]]]


def is_incomplete(scope: Scope) -> bool:
    """Return whether a namespace or one of its parents lacks identity data that may restrict logins and tokens."""
    ancestors = [other for other in scope.namespaces if scope.namespace.path.startswith(other.path)]
    return any(scope.for_namespace(other).has_failed(_STORE, "identity/") for other in ancestors)


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the identity store of a namespace."""
    for mount in scope.namespace.find_mounts("mounts", "identity"):
        store = scope.for_mount(mount)
        with store.translating(_STORE, "", restriction=True):
            yield from _translate_directory(store)
            yield from mfa.translate(store)
        if store.has_failed(_STORE, ""):
            store.records.under("packer/").claim_all()
        yield from oidc.translate(store)


def _translate_directory(scope: Scope) -> Iterator[Step]:
    groups_of: dict[str, list[str]] = defaultdict(list)
    member_groups: dict[str, list[str]] = defaultdict(list)
    for group_id, group in _unpack(scope.records, "packer/group/buckets/"):
        for entity_id in group.strings(5):
            groups_of[entity_id].append(group_id)
        for parent_id in group.strings(4):
            member_groups[parent_id].append(group_id)
    data, policies = {"ignore_case": _ignores_case(scope)}, _policy_texts(scope)
    yield from _require(scope, "group", "groups", _groups(scope, member_groups, policies), data)
    yield from _require(scope, "entity", "entities", _entities(scope, groups_of, policies), data)


def _ignores_case(scope: Scope) -> bool:
    """Return whether Vault ignores letter case in aliases. It does unless it stores names that differ only in case."""
    spellings: dict[tuple[str, str, str], str] = {}
    for kind, prefix, name_field, alias_field in (
        ("entity", "packer/buckets/", 3, 1),
        ("group", "packer/group/buckets/", 2, 11),
    ):
        for _, message in _unpack(scope.records, prefix):
            for accessor, name in (("", message.string(name_field)), *map(_alias_key, message.messages(alias_field))):
                if (other := spellings.setdefault((kind, accessor, name.lower()), name)) != name:
                    text = f"{other!r} and {name!r} differ only in letter case, so logins must match aliases exactly"
                    scope.note(_STORE, "", text)
                    return False
    return True


def _require(scope: Scope, kind: str, field: str, items: _Items, data: Mapping[str, Any]) -> Iterator[Step]:
    """Yield batches of entities or groups. Raises Unsupported if the cluster rejects one of them."""
    for step in scope.batches(kind, f"import/{field}", field, items, data=data, concurrent=False, restriction=True):
        yield step
        if any(scope.report.has_failed(kind, name) for name in step.names):
            raise Unsupported(f"the cluster rejected one of the {field}, so logins and their tokens are withheld")


def _unpack(records: Records, prefix: str) -> Iterator[tuple[str, Message]]:
    """Yield the ID and the message of each item in the buckets under a prefix."""
    for name in records.names(prefix):
        bucket = Message(decompress(records.read(prefix + name)))
        if 1 not in bucket and 2 not in bucket:  # Vault stores the name even in a bucket without items
            raise MalformedRecord(f"the record {prefix}{name} has neither a name nor items")
        for item in bucket.messages(2):
            yield item.string(1), item.message(2).message(2)


def _policy_texts(scope: Scope) -> str:
    """Return the stored ACL policies of the namespace as one text."""
    records = scope.namespace.records.peek.under("sys/policy/")
    texts = []
    for name in records.names():
        with suppress(*DECODING_ERRORS):  # such a policy denies every request
            texts.append(str(records.json(name).get("Raw") or ""))
    return "\n".join(texts)


def _groups(scope: Scope, member_groups: Mapping[str, list[str]], policies: str) -> _Items:
    names: set[str] = set()
    for group_id, group in _unpack(scope.records, "packer/group/buckets/"):
        group.reject_unknown(*range(1, 14))
        _check_namespace(scope, group.string(13))
        item = {
            "id": group_id,
            "name": _usable_name(scope, "group", group_id, group.string(2), names),
            "type": group.string(12) or "internal",
            "policies": _policies(scope, "group", group_id, group.strings(3)),
            "metadata": group.string_map(6),
            "modify_index": group.integer(9),
            "parents": group.strings(4),
            "members": member_groups.get(group_id, []),
            **_times(scope, group, 7, 8),
        }
        templates = f"identity.groups.names.{group.string(2)}.", f"identity.groups.ids.{group_id}.name"
        if item["name"] != group.string(2) and any(template in policies for template in templates):
            raise Unsupported(f"the group {group_id} must be renamed, but a policy uses its name: rename it in Vault")
        if 11 in group:
            group.message(11).reject_unknown(*range(1, 15))
            item["alias"] = _alias(scope, group.message(11))
        yield f"group/id/{group_id}", item


def _entities(scope: Scope, groups_of: Mapping[str, list[str]], policies: str) -> _Items:
    records = scope.records
    is_name_in_policy = _ENTITY_NAME_TEMPLATE.search(policies.replace(_OWN_ENTITY_PATH, "")) is not None
    local = {
        entity_id: message.messages(1)
        for entity_id, message in _unpack(records, "packer/local-aliases/buckets/")
        if not entity_id.endswith(".tmp")  # a performance secondary's copy of an entity
    }

    def read_entities() -> Iterator[tuple[str, Message, list[Message]]]:
        for entity_id, entity in _unpack(records, "packer/buckets/"):
            aliases = {alias.string(1): alias for alias in (*entity.messages(1), *local.get(entity_id, ()))}
            yield entity_id, entity, list(aliases.values())

    owners = Counter(key for _, _, aliases in read_entities() for key in set(map(_alias_key, aliases)))
    shared = {key for key, count in owners.items() if count > 1}
    names: set[str] = set()
    for entity_id, entity, aliases in read_entities():
        _check_namespace(scope, entity.string(12))
        name = _usable_name(scope, "entity", entity_id, entity.string(3), names)
        problem = _find_problem(entity, aliases, shared)
        if not problem and is_name_in_policy and name != entity.string(3):
            problem = "it was renamed, and policies build paths from entity names: check them, then enable it"
        if problem:
            scope.withhold("disabled entity", f"entity/id/{entity_id}", f"it is imported as disabled: {problem}")
        # The first owner of a shared alias gets it, so that a login with that name is rejected.
        own = [alias for alias in aliases if owners.pop(_alias_key(alias), None)]
        item = {
            "id": entity_id,
            "name": name,
            "metadata": entity.string_map(4),
            "policies": _policies(scope, "entity", entity_id, entity.strings(8)),
            "disabled": entity.flag(11) or bool(problem),
            "aliases": [_alias(scope, alias) for alias in own],
            "groups": groups_of.get(entity_id, []),
            "merged": entity.strings(7),
            "totp_secrets": list(mfa.totp_secrets(scope, entity_id, entity.messages(10))),
            **_times(scope, entity, 5, 6),
        }
        yield f"entity/id/{entity_id}", item


def _find_problem(entity: Message, aliases: list[Message], shared: set[tuple[str, str]]) -> str:
    """Return why an entity cannot be carried over exactly, or ""."""
    try:
        entity.reject_unknown(*range(1, 13))
        for alias in aliases:
            alias.reject_unknown(*range(1, 15))
    except Unsupported as error:
        return str(error)
    keys = set(map(_alias_key, aliases))
    if not shared.isdisjoint(keys):
        return "another entity has one of its aliases: merge the entities, then enable the result"
    if len({accessor for accessor, _ in keys}) < len(keys):
        return "it has several aliases in one auth method: move or delete all but one, then enable it"
    return ""


def _check_namespace(scope: Scope, namespace_id: str) -> None:
    if namespace_id not in ("", scope.namespace.id):
        raise Unsupported("it has entities or groups of other namespaces, so logins and their tokens are withheld")


def _alias_key(alias: Message) -> tuple[str, str]:
    return alias.string(4), alias.string(7)


def _alias(scope: Scope, alias: Message) -> dict[str, Any]:
    return {
        "id": alias.string(1),
        "mount_accessor": alias.string(4),
        "name": alias.string(7),
        "metadata": alias.string_map(6),
        "custom_metadata": alias.string_map(12),
        **_times(scope, alias, 8, 9),
    }


def _times(scope: Scope, message: Message, created: int, updated: int) -> dict[str, str]:
    fields = {"created": created, "updated": updated}
    return {name: (message.time(number) or scope.now).isoformat() for name, number in fields.items()}


def _usable_name(scope: Scope, kind: str, object_id: str, name: str, taken: set[str]) -> str:
    """Return the name of an entity or a group, or a replacement if the cluster would reject it, and reserve it."""
    if reason := rules.find_name_problem(name, taken):
        scope.note(kind, f"{kind}/id/{object_id}", f"renamed from {name!r} to {kind}_{object_id}: {reason}")
        name = f"{kind}_{object_id}"
    taken.add(name.lower())
    return name


def _policies(scope: Scope, kind: str, object_id: str, policies: list[str]) -> list[str]:
    return rules.identity_policies(kind, f"{scope.path}{kind}/id/{object_id}", policies, scope.report.add)
