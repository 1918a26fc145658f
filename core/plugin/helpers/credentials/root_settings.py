"""Fields of Vault's configuration responses that describe root credential features which Holdfast does not have.

Clients such as Terraform read these fields, so responses report the features as disabled. A request that enables one is
rejected (`core/mounts/vault_parameters.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

NO_SCHEDULED_ROTATION: Mapping[str, Any] = {
    "disable_automated_rotation": False,
    "rotation_period": 0,
    "rotation_schedule": "",
    "rotation_window": 0,
}
NO_WORKLOAD_IDENTITY: Mapping[str, Any] = {"identity_token_audience": "", "identity_token_ttl": 0}
