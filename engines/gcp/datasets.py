"""Presents the access list of a BigQuery dataset, which has no policy methods, as an IAM policy. No I/O."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

_ROLES = {
    "READER": "roles/bigquery.dataViewer",
    "WRITER": "roles/bigquery.dataEditor",
    "OWNER": "roles/bigquery.dataOwner",
}
"""BigQuery returns these roles under their older names."""

_ACCOUNT = "serviceAccount:"


def to_policy(dataset: Mapping[str, Any]) -> dict[str, Any]:
    """Return a policy with the unconditional grants to single accounts. `access` keeps the whole list."""
    access = dataset.get("access") or []
    members = defaultdict[str, list[str]](list)
    for role, member in filter(None, map(_grant_of, access)):
        members[role].append(member)
    bindings = [{"role": role, "members": names} for role, names in members.items()]
    return {"etag": dataset.get("etag"), "access": access, "bindings": bindings}


def to_patch(policy: Mapping[str, Any]) -> dict[str, Any]:
    """Return the access list for an edited policy. Other entries, such as views and groups, stay as they are."""
    wanted = {(binding["role"], member) for binding in policy["bindings"] for member in binding["members"]}
    retained = [entry for entry in policy["access"] if (grant := _grant_of(entry)) is None or grant in wanted]
    missing = wanted.difference(map(_grant_of, retained))
    added = [{"role": role, "userByEmail": member.removeprefix(_ACCOUNT)} for role, member in sorted(missing)]
    return {"access": retained + added}


def _grant_of(entry: Mapping[str, Any]) -> tuple[str, str] | None:
    email = entry.get("userByEmail", "")
    member = _ACCOUNT + email if email and not email.startswith("deleted:") else email or entry.get("iamMember")
    if not member or not entry.get("role") or entry.get("condition"):
        return None
    return _ROLES.get(entry["role"], entry["role"]), member
