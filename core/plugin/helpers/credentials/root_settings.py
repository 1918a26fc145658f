"""Fields of Vault's configuration responses that describe root credential features which Holdfast does not have.

Clients such as Terraform read these fields, so responses report the features as disabled. A request that enables one is
rejected (`core/mounts/vault_parameters.py`), as in Vault's free edition. The types declare the related parameters that
enable nothing.
"""

from collections.abc import Mapping
from typing import Annotated, Any

from holdfast.core.plugin.declared import no_effect
from holdfast.core.plugin.fields import Boolean, Duration, Text

NO_SCHEDULED_ROTATION: Mapping[str, Any] = {
    "disable_automated_rotation": False,
    "rotation_period": 0,
    "rotation_schedule": "",
    "rotation_window": 0,
}
NO_WORKLOAD_IDENTITY: Mapping[str, Any] = {"identity_token_audience": "", "identity_token_ttl": 0}

DisableRotation = Annotated[bool, Boolean(no_effect("root credentials are not rotated on a schedule"))]
IdentityTokenTtl = Annotated[int, Duration(no_effect("workload identity federation is not available"))]
FederatedIdentity = Annotated[str, Text(no_effect("workload identity federation is not available"))]
