"""Corrections of how Vault's configuration files are read."""

from holdfast.client.upgrade import checks
from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="quorum loss in vault.hcl",
        change="`seal_on_quorum_loss`, `quorum_loss_grace`, `on_quorum_return` and `share_with_peers` take effect at"
        " the top level of a vault.hcl. They were ignored. An unknown setting also warns if it is false or empty",
        action="Remove the settings that you do not want",
        reason="safety",
        wider_access="A node keeps or shares its keys where these settings say so",
        check=checks.settings("quorum_loss"),
    ),
)
