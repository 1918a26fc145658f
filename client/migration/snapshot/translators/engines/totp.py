"""Translates the TOTP engine's keys. Vault remembers used codes only in memory, so there are none to import."""

from collections.abc import Iterator
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import translate_roles

_ALGORITHMS = ("SHA1", "SHA256", "SHA512", "MD5")


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a TOTP mount."""
    return translate_roles(scope, "totp key", "key", "keys", _convert_key)


def _convert_key(key: Fields) -> dict[str, Any]:
    key.copy("period")  # stored in seconds
    return key.convert(_ALGORITHMS.__getitem__, "algorithm").finish()
