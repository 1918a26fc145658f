"""JWT and OIDC: the configuration with its client secret, and the roles."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, path="import/config")
    yield from translate_roles(scope, _role)


def _role(fields: Fields) -> None:
    fields.parameters["role_type"] = fields.take("role_type") or "jwt"
