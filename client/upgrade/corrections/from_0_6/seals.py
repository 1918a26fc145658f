"""Corrections of declared seals and stored unseal keys."""

from holdfast.client.local_errors import LocalError
from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction
from holdfast.client.upgrade.survey import Survey
from holdfast.common.seal_declaration import SealDeclaration


def find_differing_seals(survey: Survey) -> Findings:
    """Find the seal providers that the node's file declares with other parameters than the stored ones."""
    if survey.node["errors"]:
        raise LocalError(f"{survey.config}: the configuration is invalid")
    for name, declaration in survey.node["declared_seals"].items():
        for stored in survey.read("sys/seal-provider").get("providers", ()):
            if stored["name"] == name:
                differences = SealDeclaration(**declaration).compare(stored["type"], stored["parameters"])
                yield from (f"{survey.config}: seal {name}: {text}" for text in differences.values())


CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="changed seal keys",
        change="A sealed node also tries the seal address or key in its file. From feature level 6, the leader wraps"
        " the root key again when every member's file changes to another key, or when the key has a new version. An"
        " existing difference is reported, and waits for confirmation",
        action="Keep the old key enabled. After raising the level, run `holdfast operator seal-provider apply NAME`, or"
        " correct the files",
        reason="safety",
        wider_access="",
        check=find_differing_seals,
    ),
    Correction(
        feature="Nodes and seals",
        area="removed seal providers",
        change="From feature level 6, an unchanged file no longer adds a provider again after `seal-provider remove`",
        action="To get a new wrap, run `holdfast operator seal-provider apply NAME` instead",
        reason="safety",
        wider_access="",
        check="your scripts that remove a declared seal provider",
    ),
    Correction(
        feature="Nodes and seals",
        area="stored unseal keys",
        change="A cluster that stores its encrypted unseal keys does so after every rekey to OpenPGP keys, also without"
        " `backup`. Deleting `sys/rekey/backup` no longer deletes them",
        action="To stop storing them, delete `sys/rekey/stored-keys`",
        reason="safety",
        wider_access="Readers of the stored keys get them after every such rekey, encrypted for their holders",
        check="your rekey procedure",
    ),
)
