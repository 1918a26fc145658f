"""Finds an LDAP user's groups, with a search filter or from Active Directory's tokenGroups. These functions block."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from holdfast.proto.errors import FailedPrecondition

GROUPS_MAX = 3000
"""The maximum number of entries that a group search may find, and of values that are read in ranges."""

_TRUNCATED = ("sizeLimitExceeded", "timeLimitExceeded")
"""The results for which ldap3 returns some of the entries instead of raising an error."""

_PAGED_RESULTS = "1.2.840.113556.1.4.319"
"""The OID of the paging control (RFC 2696)."""

_SIDS_PER_SEARCH = 100

_RANGED_NAME = re.compile(r"(.+);range=(\d+)-(\d+|\*)")

_ATTRIBUTE_VALUE = r" *+([A-Za-z][\w-]*+) *+= *+((?:\\.|[^\\,+])*+)"
_DN = re.compile(f"{_ATTRIBUTE_VALUE}(?:[,+]{_ATTRIBUTE_VALUE})*")
_ESCAPE = re.compile(rb"\\([0-9A-Fa-f]{2})|\\(.)")


def search_groups(
    connection: Any, base: str, search_filter: str, attribute: str, *, user_dn: str, aliases: str, page_size: int
) -> list[str]:
    """Return the values of `attribute` in the entries that match a filter, and the DN of each entry that has none.

    The user's own entry is not a group: otherwise a user without memberOf would join the group that has the same name.
    aliases: ldap3's `dereference_aliases`. page_size: not positive to search without paging.
    """
    search = partial(
        connection.search,
        base,
        search_filter,
        dereference_aliases=aliases,
        attributes=[attribute],
        size_limit=GROUPS_MAX,
    )
    entries = _search_in_pages(connection, search, page_size) if page_size > 0 else _search_once(connection, search)
    groups = []
    for entry in entries:
        values = _all_values(connection, entry, attribute)
        groups += [value.decode(errors="replace") for value in values]
        # Vault sees the attribute only in the server's letter case, and a mapping may rely on either name.
        is_named = bool(values) and any(name.partition(";range=")[0] == attribute for name in entry["raw_attributes"])
        if not is_named and not _is_same_dn(entry["dn"], user_dn):
            groups.append(str(entry["dn"]))
    return groups


def _search_once(connection: Any, search: Callable[..., Any], **options: Any) -> list[Mapping[str, Any]]:
    search(**options)
    _check_complete(connection)
    return list(_entries(connection))


def _search_in_pages(connection: Any, search: Callable[..., Any], page_size: int) -> list[Mapping[str, Any]]:
    """Return all entries. Pages are requested only if one response cannot hold them, as a server may forbid paging."""
    from holdfast.core.plugin.helpers.ldap_library import LDAPAdminLimitExceededResult

    with suppress(FailedPrecondition, LDAPAdminLimitExceededResult):
        return _search_once(connection, search)
    entries: list[Mapping[str, Any]] = []
    cookie = None
    for _ in range(GROUPS_MAX + 1):  # a page may be empty
        try:
            entries += _search_once(connection, search, paged_size=min(page_size, GROUPS_MAX), paged_cookie=cookie)
        except LDAPAdminLimitExceededResult:
            raise _incomplete("adminLimitExceeded") from None
        if len(entries) > GROUPS_MAX:
            break
        control = (connection.result.get("controls") or {}).get(_PAGED_RESULTS)
        cookie = control and control["value"]["cookie"]
        if not cookie:
            return entries
    raise _incomplete("sizeLimitExceeded")


def token_groups(connection: Any, dn: str) -> list[str]:
    """Return the DNs of an Active Directory user's security groups, including nested groups and the primary group."""
    from holdfast.core.plugin.helpers.ldap_library import escape_bytes

    connection.search(dn, "(objectClass=*)", "BASE", attributes=["tokenGroups"])
    sids = [sid for entry in _entries(connection) for sid in _all_values(connection, entry, "tokenGroups")]
    domain = domain_of(dn)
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


def domain_of(dn: str) -> str:
    """Return the DN of the Active Directory domain that contains an entry, or "" if its DN names none."""
    return ",".join(f"DC={value}" for name, value in _components(dn) if name.lower() == "dc")


def _is_same_dn(first: str, second: str) -> bool:
    def normalize(dn: str) -> list[tuple[str, str]]:
        return [(name.lower(), value.strip().lower()) for name, value in _components(dn)] or [("", dn)]

    return normalize(first) == normalize(second)


def _components(dn: str) -> list[tuple[str, str]]:
    """Return the attribute names and unescaped values of a DN (RFC 4514), or nothing if the text is not a DN."""

    def unescape(match: re.Match[bytes]) -> bytes:
        return bytes.fromhex(match[1].decode()) if match[1] else match[2]

    pairs = re.findall(_ATTRIBUTE_VALUE, dn) if _DN.fullmatch(dn) else []
    return [(name, _ESCAPE.sub(unescape, value.encode()).decode(errors="replace")) for name, value in pairs]


def _check_complete(connection: Any) -> None:
    """Raise FailedPrecondition if the last search was cut short, because a missing group's policy may deny access."""
    if (result := connection.result["description"]) in _TRUNCATED:
        raise _incomplete(result)


def _incomplete(result: str) -> FailedPrecondition:
    return FailedPrecondition(
        f"the LDAP server returned only some of the user's groups ({result}): ask an operator to set max_page_size"
        " within the server's limit, to raise that limit, or to narrow groupfilter or groupdn."
        f" A search can return at most {GROUPS_MAX:,} groups"
    )


def _entries(connection: Any) -> Iterator[Mapping[str, Any]]:
    return (entry for entry in connection.response or () if entry.get("type") == "searchResEntry")


class _Range(NamedTuple):
    start: int
    values: Sequence[bytes]
    is_last: bool


def _find_range(entries: Iterable[Mapping[str, Any]], attribute: str) -> _Range | None:
    for entry in entries:
        for name, values in entry["raw_attributes"].items():
            if (match := _RANGED_NAME.fullmatch(name.lower())) and match[1] == attribute.lower():
                return _Range(int(match[2]), values or (), is_last=match[3] == "*")
    return None


def _all_values(connection: Any, entry: Mapping[str, Any], attribute: str) -> Sequence[bytes]:
    """Return an attribute's values. Active Directory sends 1,500 at a time, under a name like memberOf;range=0-1499.

    ldap3's `auto_range` is not used, because it has no limit and does not report a missing range.
    """
    part = _find_range([entry], attribute)
    if part is None:
        return entry["raw_attributes"].get(attribute) or ()
    connection.empty_attributes = False  # otherwise ldap3 raises KeyError for a requested range
    values: list[bytes] = []
    while part is not None and part.start == len(values) and part.start + len(part.values) <= GROUPS_MAX:
        values += part.values
        if part.is_last:
            return values
        if not part.values:
            break
        connection.search(entry["dn"], "(objectClass=*)", "BASE", attributes=[f"{attribute};range={len(values)}-*"])
        part = _find_range(_entries(connection), attribute)
    raise FailedPrecondition(
        f"only some of the user's groups could be read, because {attribute} has over {GROUPS_MAX:,} values or the LDAP"
        " server omitted some: retry, or ask an operator for a groupfilter that finds the groups' own entries"
    )
