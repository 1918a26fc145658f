"""Corrections of the names that lists return, and of names in another letter case."""

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

CORRECTIONS = (
    Correction(
        area="ended objects in lists",
        change="Lists omit tokens that have expired or lost their parent or auth method, expired AppRole secret IDs,"
        " and KV secrets whose recovery window has ended. They were listed until their records were deleted, although"
        " they could not be read",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
        differences=(Difference(request=r".*(auth/token/accessors|/secret-id)/?", field=r"data\.keys.*"),),
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="identity names in another letter case",
        change="On gRPC, a deletion or a lookup that finds no entity or group warns if one has the name in another"
        " letter case. The result and the exit code are unchanged",
        action="",
        reason="safety",
        advisories=("HF-051",),
        wider_access="A caller that may delete or look up a name learns that it exists in another letter case",
        check="your clients and scripts",
    ),
)
