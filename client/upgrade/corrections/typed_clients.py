"""Corrections of responses that Vault's clients with static types cannot decode."""

from __future__ import annotations

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

CORRECTIONS = (
    Correction(
        area="unset listing visibility",
        change="In Vault mode, Vault's API omits a mount's `listing_visibility` unless it is set. Quarkus rejected the"
        " empty string",
        action="Treat a missing `listing_visibility` as `hidden`",
        reason="Vault",
        check="your clients and scripts",
        differences=(
            Difference(
                request=".*", field=r"(.*\.)?listing_visibility", before="(, )*", after="<absent>", vault_mode=True
            ),
        ),
    ),
    Correction(
        area="gauges in JSON",
        change="In Vault mode, the JSON format of `sys/metrics` rounds gauges to integers, which collectors for Vault"
        " expect",
        action="For fractions of a second, read the Prometheus format",
        reason="Vault",
        check="your monitoring",
    ),
)
