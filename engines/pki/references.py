"""The references of the parameters and captures that name an issuer or a key."""

from holdfast.core.plugin.presentation import Reference

ISSUER_REFERENCE = Reference("issuer", "issuers", name_field="issuer_name", accepts_name=True, built_in=("default",))
KEY_REFERENCE = Reference("key", "keys", name_field="key_name", accepts_name=True, built_in=("default",))
