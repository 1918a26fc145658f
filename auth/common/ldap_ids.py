"""Reads the ID that a directory gives an entry (`core/plugin/internal/provider_accounts.py`). These functions block."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from holdfast.auth.common.ldap_account import generalized_time
from holdfast.core.plugin.internal.provider_accounts import ProviderAccount, ReportedAccount

_ID_ATTRIBUTES = ("objectguid", "nsuniqueid", "entryuuid", "guid", "ibm-entryuuid", "orclguid")
"""In order of preference: those of Active Directory, 389 and FreeIPA, RFC 4530, eDirectory, IBM and Oracle."""

_TIME_ATTRIBUTES = ("createtimestamp", "whencreated")
_PEERS_MAX = 20

type _RawAttributes = Mapping[str, Sequence[bytes]]


def read_account(library: Any, connection: Any, dn: str, users_dn: str, user_attribute: str) -> ReportedAccount | None:
    """Return the account of an entry, or None if the directory shows no ID.

    Its source includes the ID of the entry `users_dn`, which changes when the whole directory is imported again.
    """
    entry = _read_entry(library, connection, dn)
    attribute = next((name for name in _ID_ATTRIBUTES if name in entry), None)
    if attribute is None:
        return None
    base = _read_entry(library, connection, users_dn)
    base_id = min(base[attribute]).hex() if attribute in base else ""
    peers: list[_RawAttributes] = []
    if base_id:
        with suppress(library.LDAPOperationResult):  # such as a limit on unindexed searches
            is_user = f"(&(objectClass=person)({user_attribute}=*))"
            connection.search(users_dn, is_user, library.SUBTREE, attributes=_TIME_ATTRIBUTES, size_limit=_PEERS_MAX)
            peers = _list_results(connection, excluded=(dn.lower(), users_dn.lower()))
    return ReportedAccount(
        account=ProviderAccount(id=min(entry[attribute]).hex(), source=f"{attribute}:{base_id}"),
        created=_creation_time(entry),
        oldest_peer_created=min(filter(None, map(_creation_time, peers)), default=None),
    )


def _read_entry(library: Any, connection: Any, dn: str) -> _RawAttributes:
    """Return an entry's IDs and creation time, as far as they are visible."""
    with suppress(library.LDAPNoSuchObjectResult, library.LDAPInsufficientAccessRightsResult):
        connection.search(dn, "(objectClass=*)", library.BASE, attributes=[*_ID_ATTRIBUTES, *_TIME_ATTRIBUTES])
        return next(iter(_list_results(connection)), {})
    return {}


def _list_results(connection: Any, excluded: Sequence[str] = ()) -> list[_RawAttributes]:
    """The values stay bytes, because some IDs are binary. excluded: DNs in lower case."""
    return [
        {name.lower(): values for name, values in entry["raw_attributes"].items() if values}
        for entry in connection.response or ()
        if entry.get("type") == "searchResEntry" and str(entry["dn"]).lower() not in excluded
    ]


def _creation_time(entry: _RawAttributes) -> float | None:
    times = (
        generalized_time(value.decode(errors="replace")) for name in _TIME_ATTRIBUTES for value in entry.get(name, ())
    )
    return next(filter(None, times), None)
