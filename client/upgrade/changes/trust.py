"""The mounts whose renewals or stale data get a limit, or whose Azure settings get another source."""

import os
from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey

_AZURE_VARIABLES = {
    "tenant_id": "AZURE_TENANT_ID",
    "resource": "AZURE_AD_RESOURCE",
    "environment": "AZURE_ENVIRONMENT",
    "client_id": "AZURE_CLIENT_ID",
}


def _find_unchecked_renewals(survey: Survey) -> Findings:
    return (
        path
        for path, settings in _list_unchecked_logins(survey)
        if settings and not (settings.get("token_max_ttl") or settings.get("token_explicit_max_ttl"))
    )


def _list_unchecked_logins(survey: Survey) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the objects with the token parameters of logins whose account a renewal may be unable to check."""
    for mount in survey.mounts("auth/gcp", "auth/kerberos", "auth/ldap", "auth/radius"):
        path = f"{mount.path}config"
        config = survey.read(path)
        match mount.type:
            case "auth/gcp" if not config.get("client_email"):
                yield from survey.objects(f"{mount.path}role/")
            case "auth/kerberos" if not _searches(survey.read(f"{path}/ldap")):
                yield path, config
            case "auth/ldap" if not _searches(config):
                yield path, config
            case "auth/radius" if not config.get("reauthenticate_on_renewal"):
                yield path, config


def _searches(directory: Mapping[str, Any]) -> bool:
    return bool(directory.get("binddn") or directory.get("discoverdn"))


def _list_kubernetes_logins(survey: Survey) -> Findings:
    return (mount.path for mount in survey.mounts("auth/kubernetes") if survey.read(f"{mount.path}config"))


def _find_unlimited_staleness(survey: Survey) -> Findings:
    for mount in survey.mounts("pki") if survey.feature_level["secondaries"] else ():
        path = f"{mount.path}config/crl"
        if not mount.entry.get("local") and survey.read(path).get("max_staleness") == 0:
            yield path


def _find_overridden_azure_settings(survey: Survey) -> Findings:
    """Compare with the variables of this process, which runs with the node's environment."""
    for mount in survey.mounts("auth/azure") if survey.read("sys/config/vault-mode").get("enabled", True) else ():
        config = survey.read(f"{mount.path}config")
        for name, variable in _AZURE_VARIABLES.items():
            if config.get(name) and os.environ.get(variable, "") not in ("", config[name]):
                yield f"{mount.path}config: {name} replaces {variable}"


CHECKS = (
    Check(
        "unchecked renewals",
        _find_unchecked_renewals,
        "Unless a renewal can look up the account, these tokens stop renewing after 24 hours: enable the lookup, or set"
        " token_max_ttl.",
    ),
    Check(
        "Kubernetes renewals",
        _list_kubernetes_logins,
        "A token stops renewing once its service account is deleted, if the reviewer may get serviceaccounts: grant"
        " that right.",
    ),
    Check(
        "PKI staleness",
        _find_unlimited_staleness,
        "A performance secondary that is cut off for 24 hours stops serving CRLs and good OCSP responses: to prevent"
        " that, write max_staleness=0 after the upgrade.",
    ),
    Check(
        "Azure variables",
        _find_overridden_azure_settings,
        "The mount's configuration takes precedence over the node's variables: write the values that logins must use.",
    ),
)
