"""Corrections of the paths that the command takes."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Agent, command and clients",
        area="empty paths in recursive commands",
        change="A `holdfast` command that changes or deletes everything below a path exits with 1 if the path"
        ' is empty or contains `//`. With empty variables, `secret/$TEAM/$APP` and `-mount=secret "$TEAM"` selected'
        " the whole mount. A slash at either end still works, with a warning",
        action="Remove the doubled slash. For a whole mount, write `secret` without `-mount`. For the current"
        " namespace, omit the path of `namespace lock` and `unlock`",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
)
