"""Translates the leases of dynamic secrets. This stage must follow the secrets engines and the tokens."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from typing import Any

from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.fields import format_time, to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import catalog, plugin_mounts
from holdfast.client.migration.snapshot.translators.engines import (
    aws,
    database,
    gcp,
    kubernetes,
    ldap,
    pki,
    rabbitmq,
    ssh,
)

_KIND = "lease"
_LEASES, _TOKEN_INDEX = "sys/expire/id/", "sys/expire/token/"

_BATCH_TOKEN = 2

_NO_EXTENSION = {"max_ttl": 1}
"""The limit for a lease whose token is valid but is not imported. The cluster raises it to the current expiration."""

_CONVERTERS: Mapping[str, Callable[[Scope, Mapping[str, Any]], Mapping[str, Any]]] = {
    "aws": aws.convert_lease,
    "database": database.convert_lease,
    "gcp": gcp.convert_lease,
    "kubernetes": kubernetes.convert_lease,
    "ldap": ldap.convert_lease,
    "pki": pki.convert_lease,
    "rabbitmq": rabbitmq.convert_lease,
    "ssh": ssh.convert_lease,
}
"""For each mount type, converts a secret's internal data to the `data` of an imported lease, in the mount's scope."""


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for the leases of a namespace, including those that have expired but were not yet revoked."""
    scope.records.ignore(_TOKEN_INDEX)
    return scope.batches(_KIND, "sys/leases/import", "leases", _read_leases(scope))


def _read_leases(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    find_parents = cache(partial(_find_batch_parents, scope))
    for mount in scope.namespace.find_mounts("mounts"):
        records = scope.records.under(_LEASES + mount.path)
        convert = _CONVERTERS.get(mount.type)
        is_known = convert is not None or catalog.is_plugin_mount(scope, mount)
        left_out = 0
        for name in records.names():
            with scope.translating(_KIND, mount.path + name):
                lease = records.json(name)
                if not lease.get("secret"):  # the lease of a wrapping token
                    continue
                if not is_known or scope.has_failed("mount", mount.api_path):
                    left_out += 1
                    continue
                internal = lease["secret"]["internal_data"]
                data = convert(scope.for_mount(mount), internal) if convert else plugin_mounts.convert_lease(lease)
                yield mount.path + name, {**_convert_terms(scope, lease, find_parents), "data": data}
        if left_out:
            reason = f"the leases of this mount are not imported ({left_out:,}): revoke them in Vault"
            scope.leave_out(_KIND, mount.path, reason)


def _convert_terms(
    scope: Scope, lease: Mapping[str, Any], find_parents: Callable[[], Mapping[str, str]]
) -> dict[str, Any]:
    """Return the ID, times and owner of a lease."""
    secret = lease["secret"]
    terms = {
        "lease_id": lease["lease_id"],
        "issue_time": format_time(lease["issue_time"]),
        "expire_time": format_time(lease["expire_time"]),
        "last_renewal": format_time(lease.get("last_renewal_time")),
        "ttl": to_seconds(secret.get("lease", 0)),
        "max_ttl": to_seconds(secret.get("max_ttl", 0)),
        "renewable": secret.get("renewable", False),
        "token": lease["client_token"],
    }
    if lease.get("token_type") == _BATCH_TOKEN:
        terms |= {"token": find_parents().get(lease["lease_id"], ""), **_NO_EXTENSION}
    if terms["token"] in scope.shared.get("withheld tokens", ()):  # Vault would not revoke the secret now
        scope.note(_KIND, lease["lease_id"], "its token is withheld, so it stays valid but cannot be extended")
        terms |= {"token": "", **_NO_EXTENSION}
    return terms


def _find_batch_parents(scope: Scope) -> Mapping[str, str]:
    """Return the parent of the batch token of each lease. Vault indexes such a lease under the parent's hash."""
    parents = {}
    for namespace in scope.namespaces:
        records = namespace.records.peek
        for name in records.names(_TOKEN_INDEX):
            with suppress(*DECODING_ERRORS):  # the lease then has no owner, and cannot be extended
                lease_id = records.read(_TOKEN_INDEX + name).decode()
                if scope.records.peek_field(_LEASES + lease_id, "token_type") == _BATCH_TOKEN:
                    parents[lease_id] = records.json(f"sys/token/id/{name.partition('/')[0]}")["id"]
    return parents
