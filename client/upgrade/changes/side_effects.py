"""The mounts in which a deletion is rejected, because it would also destroy something else."""

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey, is_kv_v1


def _find_protected_mounts(survey: Survey) -> Findings:
    for mount in survey.mounts("kv", "transit", "pki"):
        if is_kv_v1(mount):
            continue  # `config` would be a secret
        settings = survey.read(mount.path + ("config" if mount.type == "kv" else "config/recovery"))
        if settings.get("purge_protection") and not settings.get("azure_vault"):
            yield mount.path


def _find_several_issuers(survey: Survey) -> Findings:
    for mount in survey.mounts("ssh"):
        issuers = survey.read(f"{mount.path}issuers/").get("key_info", {})
        if not all(issuer["is_default"] for issuer in issuers.values()):
            yield mount.path


CHECKS = (
    Check(
        "Mounts with purge protection",
        _find_protected_mounts,
        "Such a mount cannot be disabled, nor its namespace deleted, while it has live or recoverable objects. To"
        " remove it, delete them and wait for the recovery window.",
    ),
    Check(
        "SSH mounts with several issuers",
        _find_several_issuers,
        "Deleting config/ca fails. Delete each issuer at issuer/NAME.",
    ),
)
