"""Corrections of response wrapping."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Tokens and leases",
        area="wrapping tokens under a prefix",
        change="`revoke-prefix` and `revoke-force` also revoke the wrapping tokens that were issued under the prefix",
        action="",
        reason="security",
        advisories=("HF-055",),
        wider_access="",
        check="your clients and scripts",
    ),
)
