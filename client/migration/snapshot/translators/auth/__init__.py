"""The translators of the auth methods. Each receives the scope of one mount."""

from holdfast.client.migration.snapshot.scope import Translator
from holdfast.client.migration.snapshot.translators.auth import (
    approle,
    aws,
    azure,
    cert,
    directories,
    gcp,
    jwt,
    kubernetes,
    userpass,
)
from holdfast.client.migration.snapshot.translators.auth.common import guarded

_TRANSLATORS: dict[str, Translator] = {
    "approle": approle.translate,
    "aws": aws.translate,
    "azure": azure.translate,
    "cert": cert.translate,
    "gcp": gcp.translate,
    "github": directories.translate_github,
    "jwt": jwt.translate,
    "kerberos": directories.translate_kerberos,
    "kubernetes": kubernetes.translate,
    "ldap": directories.translate_ldap,
    "oidc": jwt.translate,
    "radius": directories.translate_radius,
    "userpass": userpass.translate,
}

AUTH_METHODS: dict[str, Translator] = {name: guarded(translate) for name, translate in _TRANSLATORS.items()}
"""The translator for each type of auth method."""
