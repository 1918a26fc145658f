"""Corrections of how binary plugins are upgraded."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        area="plugin reloads",
        change="A reload waits up to 8 s for its mounts' plugins to start, and warns about those that do not",
        action="",
        reason="safety",
        check="the requests that you send",
    ),
    Correction(
        area="pinned plugin versions",
        change="Enabling or tuning a mount with a `plugin_version` that a pin overrides returns a warning, and so may"
        " have status 200 instead of 204",
        action="",
        reason="safety",
        check="the requests that you send",
    ),
    Correction(
        area="leases of disabled plugin mounts",
        change="If the plugin version that issued a disabled mount's lease is deregistered, the default version revokes"
        " it. The revocation used to fail",
        action="",
        reason="security",
        check="which plugin versions issued your leases",
    ),
)
