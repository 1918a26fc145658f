"""Translates the GCP secrets engine: its credentials, rolesets, static accounts and impersonated accounts."""

import base64
import hashlib
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.records import parse_json
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import (
    report_root_rotation,
    translate_config,
    translate_roles,
)


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a GCP mount."""
    yield from translate_config(scope, "gcp configuration", "config", "config", partial(_convert_config, scope))
    yield from translate_roles(scope, "gcp roleset", "roleset", "import/roleset", _convert_roleset)
    yield from translate_roles(scope, "gcp static account", "static-account", "import/static-account", _convert_static)
    yield from translate_roles(
        scope, "gcp impersonated account", "impersonated-account", "impersonated-account", _convert_impersonated
    )


def _convert_config(scope: Scope, config: Fields) -> dict[str, Any]:
    report_root_rotation(scope, "config", config)
    return config.copy_if_set(credentials="CredentialsRaw").finish()


def _convert_roleset(roleset: Fields) -> dict[str, Any]:
    account = Fields(roleset.take("AccountId")).copy(email="EmailOrId", project="Project").finish()
    return {**_convert_account(roleset), **account}


def _convert_static(account: Fields) -> dict[str, Any]:
    return _convert_account(account.copy(email="EmailOrId").ignore("Project"))


def _convert_account(account: Fields) -> dict[str, Any]:
    """Convert what rolesets and static accounts have in common. `Bindings` is the parsed form of `RawBindings`."""
    account.copy_if_set(bindings="RawBindings").ignore("Name", "Bindings")
    if generator := account.take("TokenGen"):
        account.parameters |= {
            "private_key": parse_json(base64.b64decode(generator["B64KeyJSON"]))["private_key"],
            "private_key_id": generator["KeyName"].rpartition("/")[2],
            "token_scopes": generator["Scopes"],
        }
    return account.finish()


def _convert_impersonated(account: Fields) -> dict[str, Any]:
    account.copy(service_account_email="EmailOrId", ttl="Ttl")  # stored in seconds
    return account.ignore("Name", "Project").finish()


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:
    """Return a lease's service account key, and whether the account still has the bindings that it was issued for."""
    *_, email, _, key_id = secret["key_name"].split("/")  # projects/P/serviceAccounts/EMAIL/keys/ID
    folder, field = ("roleset", "role_set") if "role_set" in secret else ("static-account", "static_account")
    account = scope.records.peek.optional_json(f"{folder}/{secret[field]}") or {}
    digest = base64.b64encode(hashlib.sha256(account.get("RawBindings", "").encode()).digest()).decode()
    return {"email": email, "key_id": key_id, "bindings_changed": digest != secret.get(f"{field}_bindings")}
