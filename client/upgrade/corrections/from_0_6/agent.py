"""Corrections of `holdfast agent` and `holdfast run`."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Agent, command and clients",
        area="agent's last good values",
        change="While a secret is unavailable, `holdfast agent` and `holdfast run` use its last good value, so that the"
        " secrets beside it are still replaced. In Vault mode, they also do so for a deleted secret. The value is used"
        " until it expires, or otherwise for 24 hours, and never after a denial",
        action="Set `stale_secret_limit` in the agent's `template_config` for another limit",
        reason="safety",
        wider_access="A program keeps the value of an unavailable or deleted secret for that time",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="agent's commands",
        change="`holdfast agent` renews leases and writes files while a template's command runs. The commands of"
        " separate changes can overlap, but a command never overlaps itself",
        action="Use a lock, such as `flock`, in different commands that must not overlap",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="agent's token file",
        change="With the `token_file` method, `holdfast agent` reads the file again when its token has expired. A token"
        " that it found in its last second used to count as never expiring",
        action="",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
)
