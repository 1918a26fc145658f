"""Corrections of the Azure Key Vault API and of `holdfast azure-vault`."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="AWS and Azure APIs",
        area="Azure secret recovery",
        change="Recovering a secret returns 404 instead of 200 if its current version stays deleted or destroyed",
        action="After `kv delete`, use `kv undelete`",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="AWS and Azure APIs",
        area="staged vault networks",
        change="`azure-vault apply -no-enforce` keeps a staged list, instead of replacing it with the enforced one",
        action="",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="AWS and Azure APIs",
        area="managed identities",
        change="A fenced primary serves the reads of managed identities; from feature level 6, also of new ones",
        action="",
        reason="safety",
        wider_access="Managed identities can read at a fenced primary",
        check="your clients and scripts",
    ),
)
