"""AppRole: roles with their role IDs, and secret IDs, of which Vault stores only an HMAC."""

import hashlib
import hmac
from collections.abc import Iterator
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import ROLE, copy_token_parameters, unix_time

_SECRET_ID = "secret ID"  # noqa: S105  (a kind in the report)


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the roles, each followed by its secret IDs."""
    for name in scope.records.names("role/"):
        with scope.translating(ROLE, name, restriction=True):
            fields = copy_token_parameters(scope.fields(f"role/{name}", "role/*"), ("policies", "period"))
            key, prefix = fields.take("hmac_key"), fields.take("secret_id_prefix") or "secret_id/"
            fields.parameters["local_secret_ids"] = prefix != "secret_id/"
            folder = f"{prefix}{hmac.digest(key.encode(), name.encode(), 'sha256').hex()}/"
            secret_ids = scope.records.under(folder)
            secret_ids.claim_all()
            has_secret_ids = any(secret_ids.names())
            yield scope.step(ROLE, name, f"role/{name}", _role(fields), restriction=True, concurrent=not has_secret_ids)
            if has_secret_ids and not scope.has_failed(ROLE, name):
                items = _secret_ids(scope, name, secret_ids)
                yield from scope.batches(
                    _SECRET_ID, f"import/secret-ids/{name}", "secret_ids", items, data={"hmac_key": key}
                )
    scope.records.ignore("salt", "role_id/", "accessor/", "accessor_local/")


def _role(fields: Fields) -> dict[str, Any]:
    for name in ("bound_cidr_list", "bound_cidr_list_list", "secret_id_bound_cidrs"):  # the newest name wins
        fields.copy_if_set(secret_id_bound_cidrs=name)
    return fields.ignore("lower_case_role_name").finish()


def _secret_ids(scope: Scope, role: str, records: Records) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the role's secret IDs that Vault would accept: it rejects one that has expired or lacks its accessor."""
    for digest in records.names():
        name = f"{role} (accessor {records.peek_field(digest, 'secret_id_accessor') or 'unknown'})"
        with scope.translating(_SECRET_ID, name):
            stored, salt = records.json(digest), scope.records.read("salt")
            fields = Fields(stored).convert(unix_time, "creation_time", "last_updated_time", "expiration_time")
            fields.copy("metadata", "cidr_list", accessor="secret_id_accessor", token_bound_cidrs="token_cidr_list")  # noqa: S106
            uses = min(filter(None, (fields.take("secret_id_num_uses"), fields.take("SecretIDNumUses"))), default=0)
            item = {"hmac": digest, "num_uses": uses, **fields.ignore("secret_id_ttl").finish()}
            index = hashlib.sha256(salt + item["accessor"].encode()).hexdigest()
            has_accessor = any(f"{prefix}/{index}" in scope.records for prefix in ("accessor", "accessor_local"))
            if has_accessor and ("expiration_time" not in item or item["expiration_time"] > scope.now.timestamp()):
                yield name, item
