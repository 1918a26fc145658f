"""Kubernetes: the configuration with its reviewer token, and the roles."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, _config)
    yield from translate_roles(scope)


def _config(fields: Fields) -> None:
    fields.copy_if_set(kubernetes_host="host", kubernetes_ca_cert="ca_cert")
