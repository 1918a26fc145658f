"""The checks of `changes.py` for managed certificates. They read no private key."""

from collections.abc import Iterator
from typing import Any

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.survey import Survey

_NAME_FIELDS = ("alt_names", "ip_sans", "uri_sans", "other_sans")


def _certificates(survey: Survey) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield each certificate's API prefix, name and latest version. A pending or deleted one has no version."""
    for mount in survey.mounts("pki"):
        prefix = f"{mount.path}managed"
        for name, latest in survey.scan(f"{prefix}/certificates"):
            yield prefix, name, latest


def exportable_certificates(survey: Survey) -> Findings:
    """Find the certificates whose keys a change of the policy could withhold until now."""
    for prefix, name, latest in _certificates(survey):
        if latest and latest["policy"]["exportable"]:
            yield f"{prefix}/certificates/{name}"


def reused_keys_of_another_type(survey: Survey) -> Findings:
    """Find the certificates whose policy reuses the key, but names another type or size."""
    default_bits = {"rsa": 2048, "ec": 256}
    for prefix, name, latest in _certificates(survey):
        policy = latest.get("policy", {})
        if policy.get("reuse_key") and (key := survey.read(f"{prefix}/keys/{name}/latest")):
            bits = policy["key_bits"] or default_bits.get(policy["key_type"], 0)
            if min(key["key_bits"], 4096) != bits:  # no two types share a size
                yield f"{prefix}/certificates/{name}"


def keys_exportable_despite_policy(survey: Survey) -> Findings:
    """Find the versions that stayed exportable when their policy got `exportable=false`."""
    for prefix, name, latest in _certificates(survey):
        if latest and not latest["policy"]["exportable"]:
            for number, key in survey.scan(f"{prefix}/keys/{name}"):
                if key.get("exportable"):
                    yield f"{prefix}/certificates/{name}/{number}"


def pending_certificates(survey: Survey) -> Findings:
    """Find the certificates that have a request and no version."""
    for prefix, name, latest in _certificates(survey):
        if not latest and survey.read(f"{prefix}/pending/{name}"):
            yield f"{prefix}/certificates/{name}"


def imports_with_missing_names(survey: Survey) -> Findings:
    """Find the imported certificates that a role renews, and whose policy lacks their alternative names."""
    candidates = {}
    for prefix, name, latest in _certificates(survey):
        policy = latest.get("policy")
        if policy and policy["issuer"] not in ("self", "unknown") and not any(map(policy.get, _NAME_FIELDS)):
            candidates[f"{prefix}/certificates/{name}"] = {
                "certificate": latest["certificate"],
                "issuer": policy["issuer"],
                "csr": survey.read(f"{prefix}/pending/{name}").get("csr", ""),
            }
    if candidates:
        for path, names in survey.review_certificates(candidates).items():
            yield f"{path}: {', '.join(names)}"
