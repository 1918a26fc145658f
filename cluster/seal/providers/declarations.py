"""The providers that a node's file declares, and how they differ from the stored ones."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import replace

import msgspec

from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.cluster.seal.providers.records import ProviderList, ProviderRecord
from holdfast.common.seal_declaration import SealDeclaration
from holdfast.proto.errors import InvalidArgument

_COMMAND = "holdfast operator seal-provider"

_LOCATION = ("address", "endpoint", "region", "vault")
"""The parameters that say where a key is, and not which key it is."""

_REPLICA_ARN = re.compile(r"(arn:[a-z-]+:kms:)[a-z0-9-]+(:[0-9]+:key/mrk-[0-9a-f]+)")
"""A replica of an AWS multi-Region key. All replicas have the same ID and key material."""

BACKUPS_WARNING = "Earlier backups still need the old key or their unseal keys."


class Difference(msgspec.Struct, frozen=True, kw_only=True):
    """How a node's file differs from a stored provider."""

    settings: tuple[str, ...]
    """Their names, which anyone may see."""
    message: str
    """The values and the remedy, for operators only."""


def read_declarations(
    keys: Mapping[str, Mapping[str, str]], entries: Mapping[str, Credentials]
) -> dict[str, SealDeclaration]:
    """Return the declared providers by name, given `seal.provider_keys` and `seal.providers`."""
    return {name: _read_declaration(parameters, entries[name]) for name, parameters in keys.items()}


def _read_declaration(written: Mapping[str, str], entry: Credentials) -> SealDeclaration:
    kind = TYPES[str(entry.__struct_config__.tag)]
    try:
        parameters = kind.checked(written)
    except InvalidArgument as error:
        return SealDeclaration(type=kind.name, parameters={}, problem=error.message)
    overridden = [name for name in ("address", "endpoint") if getattr(entry, name, "") == parameters.get(name)]
    return SealDeclaration(type=kind.name, parameters=parameters, overridden=overridden)


def compute_digest(declaration: SealDeclaration) -> str:
    """Return a digest that changes with the key and with its location, unless the node pins that."""
    shared = {
        name: value.rstrip("/") for name, value in declaration.parameters.items() if name not in declaration.overridden
    }
    return hashlib.sha256(
        json.dumps([declaration.type, shared, declaration.problem], sort_keys=True).encode()
    ).hexdigest()


def compute_key_digest(declaration: SealDeclaration) -> str:
    """Return a digest that is equal for members who declare the same key, wherever each reaches it."""
    return compute_digest(_without_location(declaration))


def _without_location(declaration: SealDeclaration) -> SealDeclaration:
    return replace(declaration, parameters=_without_key_region(declaration.parameters), overridden=_LOCATION)


def _without_key_region(parameters: Mapping[str, str]) -> Mapping[str, str]:
    replica = _REPLICA_ARN.fullmatch(parameters.get("key_id", ""))
    return {**parameters, "key_id": "".join(replica.groups())} if replica else parameters


def differs_only_in_location(declaration: SealDeclaration, record: ProviderRecord) -> bool:
    """Return whether the file names the stored key at another location, where that name may mean another key."""
    if _without_location(declaration).compare(record.type, _without_key_region(record.parameters)):
        return False
    return bool(declaration.compare(record.type, record.parameters))


def list_routes(declaration: SealDeclaration | None, record: ProviderRecord) -> list[dict[str, str]]:
    """Return the parameters to unwrap with: the stored ones, the stored key at the file's location, and the file's."""
    routes = [record.parameters]
    if declaration is None or declaration.problem or declaration.type != record.type:
        return routes
    if not declaration.compare(record.type, record.parameters):
        return routes
    key = {name: value for name, value in record.parameters.items() if name not in _LOCATION}
    location = {name: value for name, value in declaration.parameters.items() if name in _LOCATION}
    for route in (key | location, dict(declaration.parameters)):
        if route not in routes:
            routes.append(route)
    return routes


def find_difference(declaration: SealDeclaration | None, record: ProviderRecord) -> Difference | None:
    """Return why the cluster still needs another key than the declared one, or None."""
    if declaration is not None and (differences := declaration.compare(record.type, record.parameters)):
        remedy = _advise(record.name, declaration)
        message = f"{'; '.join(differences.values())}. Keep the cluster's key enabled. {remedy}"
        return Difference(settings=tuple(differences), message=message)
    if record.previous:
        message = (
            "not every member has verified the new wrap yet. Keep the old key enabled until all are unsealed and"
            f" healthy, or run `{_COMMAND} finish {record.name}`. {BACKUPS_WARNING}"
        )
        return Difference(settings=("previous wrap",), message=message)
    return None


def find_misplaced(declared: Iterable[str], providers: ProviderList) -> set[str]:
    """Return the providers whose priority is not their position in the file, unless they are tried in its order."""
    positions = {name: position for position, name in enumerate(declared, 1)}
    stored = [record for record in providers.providers if record.name in positions]
    if stored == sorted(stored, key=lambda record: positions[record.name]):
        return set()
    return {record.name for record in stored if record.priority != positions[record.name]}


def describe_misplaced(name: str) -> Difference:
    """Return the difference of a provider that `find_misplaced` returned."""
    message = f"the providers are not tried in the file's order. Run `{_COMMAND} apply {name}`, or reorder the file."
    return Difference(settings=("priority",), message=message)


def describe_missing(name: str, declaration: SealDeclaration) -> Difference:
    """Return the difference of a declared provider that the cluster lacks."""
    cause = declaration.problem or "it was removed by command, or has not passed the leader's test yet"
    return Difference(settings=("missing",), message=f"the cluster lacks it: {cause}. {_advise(name, declaration)}")


def describe_outdated(name: str) -> Difference:
    """Return the difference of a provider whose key has a version that the leader has not adopted."""
    message = f"the key has a new version. Keep the old one enabled: `{_COMMAND} apply {name}` moves, or says why not."
    return Difference(settings=("key version",), message=message)


def _advise(name: str, declaration: SealDeclaration) -> str:
    if declaration.problem:
        return "Correct the file, and restart the node."
    return (
        "The leader applies a change once every member has restarted with it. A difference from before a command or"
        f" from before feature level 6 waits for `{_COMMAND} apply {name}`, which also names any obstacle."
    )
