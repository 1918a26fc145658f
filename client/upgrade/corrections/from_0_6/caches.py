"""Corrections of Vault Proxy's cache and of the agent."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Agent, command and clients",
        area="Vault Proxy's access check",
        change="For a `PUT` of only the list `paths` from Vault's Go library, `sys/capabilities-self` omits `read`"
        " where reading a KV secret, or an earlier version of it, would fail. Its"
        " rejections, as by a rate limit or a locked namespace, have status 403",
        action="In a Go program that needs only what the policies grant, use `POST`",
        reason="security",
        advisories=("HF-003", "HF-004"),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="Vault Proxy's cache",
        change="Through Vault Proxy, a KV list, a backup, and a read with a parameter, wrapping, MFA, an approval or a"
        " use-limited token have an empty `mount_type`, and are not cached. So has a secret whose earlier versions"
        " the token cannot read",
        action="Restart each proxy after the upgrade. Read without `version` what must be served during an outage",
        reason="security",
        advisories=("HF-018", "HF-167"),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="agent templates",
        change="While one template waits for a secret, `holdfast agent` writes the others and runs their commands."
        " While one cannot get its secret, a running program is still signaled or restarted for the others",
        action="",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
)
