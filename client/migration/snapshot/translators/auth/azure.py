"""Azure: the configuration with its client secret, and the roles."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, _config)
    yield from translate_roles(scope, _role)


def _config(fields: Fields) -> None:
    fields.ignore("root_password_expiration_date", "client_secret_key_id")
    # After rotate-root, the previous secret stays valid until Vault switches to the new one.
    fields.ignore(*(f"new_client_secret{suffix}" for suffix in ("", "_created", "_expiration_date", "_key_id")))


def _role(fields: Fields) -> None:
    fields.parameters["vault_matching"] = True
