"""The providers that a node's file declares, and the warning for one that is stored with other parameters."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.cluster.seal.providers.records import ProviderRecord
from holdfast.common.seal_declaration import SealDeclaration
from holdfast.proto.errors import InvalidArgument

_COMMAND = "holdfast operator seal-provider"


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


def find_difference(declaration: SealDeclaration | None, record: ProviderRecord, advice: str = "") -> Difference | None:
    """Return how a declaration differs from the stored provider, or None. advice: follows a test of the file's key."""
    if declaration is None:
        return None
    differences = declaration.compare(record.type, record.parameters)
    if not differences:
        return None
    remedy = "Correct the file, and restart the node." if declaration.problem else advice or _advise_test(record.name)
    message = f"{'; '.join(differences.values())}. Auto-unseal still needs the cluster's key: keep it enabled. {remedy}"
    return Difference(settings=tuple(differences), message=message)


def _advise_test(name: str) -> str:
    return (
        f"To move to the file's key, restart every node with this change, and run `{_COMMAND} test {name}` at each."
        " It tries that key, and shows the next step."
    )


def advise_repair(problem: str) -> str:
    """Return the advice for a file whose key has failed its test."""
    return f"The file's key does not work at this node ({problem}): correct that, and repeat this test."


def advise_move(name: str) -> str:
    """Return the advice for a file whose key has passed its test."""
    return (
        "The file's key works at this node. Once it does at every node, have the unseal keys at hand, and run"
        f" `{_COMMAND} remove {name}`. The leader then adds the provider again from its file: restart no node until"
        f" `{_COMMAND} test {name}` succeeds. Earlier backups still need the old key or their unseal keys."
    )
