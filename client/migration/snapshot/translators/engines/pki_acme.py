"""Translates a PKI mount's ACME configuration, accounts and unused external account binding (EAB) keys.

Orders are not imported: a client whose order disappears creates a new one.
"""

import base64
from collections.abc import Iterator
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields, format_time
from holdfast.client.migration.snapshot.records import parse_json
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import translate_config, translate_roles

_ACCOUNT, _CONFIG = "acme account", "pki configuration"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for ACME. They must follow the mount's roles and issuers. A rejection leaves ACME disabled."""
    scope.records.ignore("acme/account-thumbprints/", "acme/validations/")
    account_ids = [name for name in scope.records.names("acme/accounts/") if "/" not in name]
    for account_id in account_ids:
        record = f"acme/accounts/{account_id}"
        scope.records.ignore(f"{record}/orders/", f"{record}/authorizations/", f"{record}/certs/")
        with scope.translating(_ACCOUNT, account_id):
            account = _convert_account(Fields(scope.records.json(record)))
            yield scope.step(_ACCOUNT, account_id, f"import/acme-accounts/{account_id}", account, concurrent=True)
    certificates = _read_certificates(scope, account_ids)
    yield from scope.batches("acme certificate", "import/certificates", "certificates", certificates, counted=False)
    yield from translate_roles(scope, "acme EAB key", "acme/eab", "import/acme-eab", _convert_eab_key)
    yield from translate_config(scope, _CONFIG, "config/acme", "config/acme", _convert_config, restriction=True)
    if any(scope.has_failed(_ACCOUNT, account_id) for account_id in account_ids):
        yield scope.step(_CONFIG, "config/acme", "config/acme", {"enabled": False}, counted=False)
        scope.withhold(
            _CONFIG, "config/acme", "ACME is disabled, because the key of a missing account could register again"
        )


def _read_certificates(scope: Scope, account_ids: list[str]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the stored certificates that accounts ordered, which those accounts may revoke."""
    for account_id in account_ids:
        for serial in scope.records.names(f"acme/accounts/{account_id}/certs/"):
            if f"certs/{serial}" in scope.records:
                with scope.translating("acme certificate", serial):
                    certificate = base64.b64encode(scope.records.read(f"certs/{serial}")).decode()
                    yield serial, {"certificate": certificate, "account": account_id}


def _convert_config(config: Fields) -> dict[str, Any]:
    config.copy(eab_policy="eab_policy_name", allowed_issuers="allowed_issuers=")  # Vault misspells the stored name
    return {name: value for name, value in config.finish().items() if value or name != "max_ttl"}


def _convert_account(account: Fields) -> dict[str, Any]:
    account.copy("status", "contact", terms_of_service_agreed="terms-of-service-agreed")
    account.convert(lambda text: parse_json(base64.b64decode(text)), "jwk")
    account.convert(_convert_directory, directory="acme-directory").convert(lambda eab: eab["key-id"], eab_id="eab")
    account.convert(format_time, created_time="account-created-date", revoked_time="account-revoked-date")
    return account.ignore("account-max-cert-expiry").finish()


def _convert_eab_key(key: Fields) -> dict[str, Any]:
    key.copy(key="private-bytes", created_time="created-on").convert(_convert_directory, directory="acme-directory")
    return key.ignore("key-id", "key-type").finish()


def _convert_directory(directory: str) -> str:
    return directory.strip("/")
