"""Finds an LDAP user's groups, with a search filter or from Active Directory's tokenGroups. These functions block."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.proto.errors import FailedPrecondition

GROUPS_MAX = 3000
"""The maximum number of entries that a group search may find."""

_TRUNCATED = ("sizeLimitExceeded", "timeLimitExceeded")
"""The results for which ldap3 returns some of the entries instead of raising an error."""

_SIDS_PER_SEARCH = 100

_ATTRIBUTE_VALUE = r" *+([A-Za-z][\w-]*+) *+= *+((?:\\.|[^\\,+])*+)"
_DN = re.compile(f"{_ATTRIBUTE_VALUE}(?:[,+]{_ATTRIBUTE_VALUE})*")
_ESCAPE = re.compile(rb"\\([0-9A-Fa-f]{2})|\\(.)")


def search_groups(connection: Any, base: str, search_filter: str, attribute: str, aliases: str) -> list[str]:
    """Return the values of `attribute` in the entries that match a filter. aliases: ldap3's `dereference_aliases`."""
    connection.search(base, search_filter, dereference_aliases=aliases, attributes=[attribute], size_limit=GROUPS_MAX)
    _check_complete(connection)
    return [value.decode(errors="replace") for entry in _entries(connection) for value in _values(entry, attribute)]


def token_groups(connection: Any, dn: str) -> list[str]:
    """Return the DNs of an Active Directory user's security groups, including nested groups and the primary group."""
    from ldap3.utils.conv import escape_bytes

    connection.search(dn, "(objectClass=*)", "BASE", attributes=["tokenGroups"])
    sids = [sid for entry in _entries(connection) for sid in _values(entry, "tokenGroups")]
    domain = ",".join(f"DC={value}" for name, value in _components(dn) if name.lower() == "dc")
    groups = []
    for start in range(0, len(sids), _SIDS_PER_SEARCH):
        tests = "".join(f"(objectSid={escape_bytes(sid)})" for sid in sids[start : start + _SIDS_PER_SEARCH])
        connection.search(domain, f"(|{tests})", attributes=["1.1"])
        _check_complete(connection)
        groups += [str(entry["dn"]) for entry in _entries(connection)]
    return groups


def group_names(values: Sequence[str], *, upper_case_cn_only: bool = False) -> tuple[str, ...]:
    """Return the names of groups. A DN, such as a value of memberOf, is named by its first CN, as in Vault.

    The whole DN remains a second name, because policies and group aliases may be assigned to it.
    """
    names = []
    for value in values:
        common_names = [
            text for name, text in _components(value) if (name if upper_case_cn_only else name.upper()) == "CN"
        ]
        names += [*common_names[:1], value]
    return tuple(dict.fromkeys(names))


def _components(dn: str) -> list[tuple[str, str]]:
    """Return the attribute names and unescaped values of a DN (RFC 4514), or nothing if the text is not a DN."""

    def unescape(match: re.Match[bytes]) -> bytes:
        return bytes.fromhex(match[1].decode()) if match[1] else match[2]

    pairs = re.findall(_ATTRIBUTE_VALUE, dn) if _DN.fullmatch(dn) else []
    return [(name, _ESCAPE.sub(unescape, value.encode()).decode(errors="replace")) for name, value in pairs]


def _check_complete(connection: Any) -> None:
    """Raise FailedPrecondition if the last search was cut short, because a missing group's policy may deny access."""
    if (result := connection.result["description"]) in _TRUNCATED:
        raise FailedPrecondition(
            f"the LDAP server returned only some of the user's groups ({result}): ask an operator to narrow groupfilter"
            f" or groupdn, or to raise the server's limit. A search can return at most {GROUPS_MAX:,} groups"
        )


def _entries(connection: Any) -> Iterator[Mapping[str, Any]]:
    return (entry for entry in connection.response or () if entry.get("type") == "searchResEntry")


def _values(entry: Mapping[str, Any], attribute: str) -> Sequence[bytes]:
    return entry["raw_attributes"].get(attribute) or ()
