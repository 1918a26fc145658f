"""Corrections of what `unsent apply` adds without `-force`."""

from holdfast.client.upgrade.corrections.declaration import Correction

_CHECK = "the unsent changes after a failover"

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="unsent additions",
        change="`unsent apply` adds a key, an issuer or a tokenized value only if it is known to have been"
        " created after the last replicated write. It used to add some that the new primary had deleted. A later"
        " version of a key or certificate whose latest version the new primary has disabled is added disabled",
        action="Review the rows that remain, and use `-force` or `-recover-as` as their reasons say",
        reason="security",
        advisories=("HF-201",),
        wider_access="",
        check=_CHECK,
    ),
    Correction(
        feature="Restores and replication",
        area="unsent tokens",
        change="A token that the old primary issued after the last replicated write is a `conflict`. `unsent apply`"
        " used to make it valid, although it had missed the revocations at the new primary",
        action="Let its client log in again, or run `unsent apply -force auth/token`",
        reason="security",
        advisories=("HF-202",),
        wider_access="",
        check=_CHECK,
    ),
    Correction(
        feature="Restores and replication",
        area="unsent encrypted secrets",
        change="An unsent KV secret that the new primary cannot decrypt is `blocked`, and one that it can brings the"
        " transit key versions that it needs. It used to be applied alone, and could become unreadable",
        action="`unsent read` a blocked value, and write it at the new primary",
        reason="safety",
        advisories=("HF-203",),
        wider_access="",
        check=_CHECK,
    ),
)
