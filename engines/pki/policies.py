"""The policies that a certificate names: object ids, and where one is explained (RFC 5280, 4.2.1.4)."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any, ClassVar

from cryptography import x509

from holdfast.core.plugin import Texts
from holdfast.proto.errors import InvalidArgument

_OID = re.compile(r"[0-2](\.[0-9]{1,39}){1,32}", re.ASCII)
_MEMBERS = ("oid", "cps", "notice")
_TEXT_MAX = 200
"""Of a notice, as the RFC has it."""


@dataclass(frozen=True, kw_only=True)
class PolicyIdentifiers(Texts):
    """As Vault takes them: object ids, or JSON objects with oid, cps and notice; in a list, separated by commas, or as
    one list in JSON. A tuple of object ids and of objects in JSON."""

    kind: ClassVar[str] = "list of object ids"

    def read(self, value: Any, name: str) -> Any:
        """See Field."""
        if isinstance(value, str) and value.lstrip()[:1] in ("[", "{"):
            try:
                value = json.loads(value)
            except (ValueError, RecursionError):
                raise InvalidArgument(f"{name} is not valid JSON", field=name) from None
            value = value if isinstance(value, list) else [value]
        if isinstance(value, list):
            value = [json.dumps(one, separators=(",", ":")) if isinstance(one, dict) else one for one in value]
        found = super().read(value, name)
        for one in found:
            _parts(one, name)
        return found


def information(identifier: str) -> x509.PolicyInformation:
    """What a certificate says of a policy."""
    parts = _parts(identifier, "policy_identifiers")
    qualifiers: list[str | x509.UserNotice] = [parts["cps"]] if parts["cps"] else []
    if parts["notice"]:
        qualifiers.append(x509.UserNotice(None, parts["notice"]))
    return x509.PolicyInformation(x509.ObjectIdentifier(parts["oid"]), qualifiers or None)


def _parts(identifier: str, name: str) -> dict[str, str]:
    """Each of _MEMBERS. Raises InvalidArgument."""
    try:
        given = json.loads(identifier) if identifier.startswith("{") else {"oid": identifier}
    except (ValueError, RecursionError):
        given = {}
    parts = {member: given.get(member) or "" for member in _MEMBERS}
    texts = all(isinstance(value, str) for value in parts.values())
    if not texts or not given.keys() <= set(_MEMBERS) or not _OID.fullmatch(parts["oid"]):
        raise InvalidArgument(f'each item of {name} must be an OID or {{"oid": …, "cps": …, "notice": …}}', field=name)
    if len(parts["notice"]) > _TEXT_MAX or not parts["cps"].isascii():
        raise InvalidArgument(
            f"{name}: notice can have at most {_TEXT_MAX} characters, and cps must be a URL", field=name
        )
    return parts
