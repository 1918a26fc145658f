"""The registry of provider types. A new type needs one module and one entry here."""

from collections.abc import Mapping
from typing import Any

from holdfast.cluster.seal.providers.age import AGE
from holdfast.cluster.seal.providers.awskms import AWSKMS
from holdfast.cluster.seal.providers.azurekeyvault import AZUREKEYVAULT
from holdfast.cluster.seal.providers.contract import ProviderType
from holdfast.cluster.seal.providers.gcpckms import GCPCKMS
from holdfast.cluster.seal.providers.pkcs11 import PKCS11
from holdfast.cluster.seal.providers.transit import TRANSIT

_KINDS = (TRANSIT, AWSKMS, AZUREKEYVAULT, GCPCKMS, PKCS11, AGE)

TYPES: Mapping[str, ProviderType[Any]] = {kind.name: kind for kind in _KINDS}
"""The provider types by name."""
