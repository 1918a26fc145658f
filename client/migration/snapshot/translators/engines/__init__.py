"""Translators for the secrets engines other than KV, and for their leases."""

from collections.abc import Mapping

from holdfast.client.migration.snapshot.scope import Translator
from holdfast.client.migration.snapshot.translators.engines import (
    aws,
    database,
    gcp,
    kubernetes,
    ldap,
    pki,
    rabbitmq,
    ssh,
    totp,
    transit,
)

TRANSLATORS: Mapping[str, Translator] = {
    "aws": aws.translate,
    "database": database.translate,
    "gcp": gcp.translate,
    "kubernetes": kubernetes.translate,
    "ldap": ldap.translate,
    "pki": pki.translate,
    "rabbitmq": rabbitmq.translate,
    "ssh": ssh.translate,
    "totp": totp.translate,
    "transit": transit.translate,
}
"""The translator for each mount type. An engine that issues leases is also listed in `leases.py`."""
