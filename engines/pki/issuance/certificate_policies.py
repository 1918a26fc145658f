"""Certificate policies (RFC 5280, 4.2.1.4): OIDs with an optional CPS URL and user notice."""

import json
import re
from dataclasses import dataclass
from typing import Any, ClassVar

from cryptography import x509

from holdfast.core.plugin import Texts
from holdfast.proto.errors import InvalidArgument

_OID = re.compile(r"[0-2](\.[0-9]{1,39}){1,32}", re.ASCII)
_POLICY_KEYS = ("oid", "cps", "notice")
_NOTICE_MAX = 200
"""The maximum length of a user notice, from RFC 5280."""


@dataclass(frozen=True, kw_only=True)
class PolicyIdentifiers(Texts):
    """The policy_identifiers parameter, in the formats that Vault accepts.

    Each item is an OID or a JSON object with oid, cps and notice. The input is a list, a comma-separated string or a
    JSON array in a string. The parsed value is a tuple of OIDs and JSON-encoded objects.
    """

    kind: ClassVar[str] = "list of object ids"

    def read(self, value: Any, name: str) -> Any:
        """Parse and validate the parameter."""
        if isinstance(value, str) and value.lstrip()[:1] in ("[", "{"):
            try:
                value = json.loads(value)
            except ValueError, RecursionError:
                raise InvalidArgument(f"{name} is not valid JSON", field=name) from None
            value = value if isinstance(value, list) else [value]
        if isinstance(value, list):
            value = [json.dumps(item, separators=(",", ":")) if isinstance(item, dict) else item for item in value]
        identifiers = super().read(value, name)
        for item in identifiers:
            _parse_policy(item, name)
        return identifiers


def policy_information(identifier: str) -> x509.PolicyInformation:
    """Convert a policy identifier to its X.509 representation."""
    parts = _parse_policy(identifier, "policy_identifiers")
    qualifiers: list[str | x509.UserNotice] = [parts["cps"]] if parts["cps"] else []
    if parts["notice"]:
        qualifiers.append(x509.UserNotice(None, parts["notice"]))
    return x509.PolicyInformation(x509.ObjectIdentifier(parts["oid"]), qualifiers or None)


def _parse_policy(identifier: str, name: str) -> dict[str, str]:
    """Parse a policy identifier into oid, cps and notice. Raise InvalidArgument if it is malformed."""
    try:
        parsed = json.loads(identifier) if identifier.startswith("{") else {"oid": identifier}
    except ValueError, RecursionError:
        parsed = {}
    parts = {key: parsed.get(key) or "" for key in _POLICY_KEYS}
    all_strings = all(isinstance(value, str) for value in parts.values())
    if not all_strings or not parsed.keys() <= set(_POLICY_KEYS) or not _OID.fullmatch(parts["oid"]):
        raise InvalidArgument(f'each item of {name} must be an OID or {{"oid": …, "cps": …, "notice": …}}', field=name)
    if len(parts["notice"]) > _NOTICE_MAX or not parts["cps"].isascii():
        raise InvalidArgument(
            f"{name}: notice can have at most {_NOTICE_MAX} characters, and cps must be a URL", field=name
        )
    return parts
