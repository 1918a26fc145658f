"""Corrections of responses that Vault's clients with static types cannot decode."""

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

CORRECTIONS = (
    Correction(
        feature="Agent, command and clients",
        area="unset listing visibility",
        change="In Vault mode, Vault's API omits a mount's `listing_visibility` unless it is set. Quarkus rejected the"
        " empty string. An upgraded cluster keeps it until you set `omit_unset` in `sys/config/vault-mode`",
        action="Treat a missing `listing_visibility` as `hidden`, or set `omit_unset=false`",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
        differences=(
            Difference(
                request=".*(sys/(mounts|auth|internal/ui/mounts)|(secrets|auth) list).*",
                field=r"(.*\.)?listing_visibility",
                before="(, )*",
                after="<absent>",
                vault_mode=True,
            ),
        ),
    ),
)
