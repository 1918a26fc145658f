"""The IAM policies of all resources, and the access lists of BigQuery's datasets."""

import re
from typing import Any

from support.fakes.google_cloud.discovery import Call
from support.fakes.google_cloud.state import GoogleError, State


def _find_policy(state: State, call: Call) -> dict[str, Any]:
    name = re.sub(r"^projects/([^/]+)$", r"\1", call.resource)
    return state.policies.setdefault(name, {"version": 1, "etag": "0", "bindings": []})


def _without_condition(binding: dict[str, Any]) -> dict[str, Any]:
    if "condition" not in binding:
        return binding
    return {"role": f"{binding['role']}_withcond_2b17cc25d2cd9e2c54d8", "members": binding["members"]}


def _get_policy(state: State, call: Call) -> Any:
    """Only version 3 shows conditions. Source: IAM's page "Understanding allow policies"."""
    policy = _find_policy(state, call)
    options = {**call.parameters, **call.body.get("options", {})}
    if any(name.endswith("PolicyVersion") and int(value) == 3 for name, value in options.items()):
        return policy
    return policy | {"bindings": [_without_condition(binding) for binding in policy["bindings"]]}


def _advance_etag(policy: dict[str, Any]) -> None:
    policy["etag"] = str(int(policy["etag"]) + 1)


def _check_etag(state: State, policy: dict[str, Any], etag: str | None, status: int) -> None:
    """Source: discovery, Policy.etag. Unlike Google, the mock also rejects a write that has no etag."""
    if state.conflicts:
        state.conflicts -= 1
        _advance_etag(policy)
    if etag != policy["etag"]:
        raise GoogleError(status, "There were concurrent policy changes.")


def _check_accounts(state: State, emails: set[str]) -> None:
    """Source: vault-plugin-secrets-gcp#237."""
    for email in emails:
        if not state.try_account(email):
            raise GoogleError(400, f"Service account {email} does not exist.")


def _bound_accounts(bindings: list[Any]) -> set[str]:
    members = (member.partition(":") for binding in bindings for member in binding["members"])
    return {email for kind, _, email in members if kind == "serviceAccount"}


def _set_policy(state: State, call: Call) -> Any:
    """Cloud Storage reports a stale etag with status 412. Source: its page "HTTP status and error codes for JSON"."""
    policy = _find_policy(state, call)
    written = call.body.get("policy", call.body)
    bindings = written.get("bindings") or []
    _check_etag(state, policy, written.get("etag"), 412 if call.method_id.startswith("storage.") else 409)
    if any(binding["role"] == "roles/mistyped" for binding in bindings):
        raise GoogleError(400, "Role roles/mistyped is not supported for this resource.")
    _check_accounts(state, _bound_accounts(bindings) - _bound_accounts(policy["bindings"]))
    policy.update(written, bindings=bindings)
    _advance_etag(policy)
    return policy


def _get_dataset(state: State, call: Call) -> Any:
    return state.policies.setdefault(call.resource, {"etag": "0", "access": []})


def _patch_dataset(state: State, call: Call) -> Any:
    """A patch replaces the whole list, and three roles get their older names. Source: discovery, Dataset.access."""
    dataset = _get_dataset(state, call)
    access = call.body.get("access") or []
    _check_etag(state, dataset, call.body.get("etag"), 412)
    added = {entry.get("userByEmail", "") for entry in access if entry not in dataset["access"]}
    _check_accounts(state, {email for email in added if email.endswith(".gserviceaccount.com")})
    names = {
        "roles/bigquery.dataViewer": "READER",
        "roles/bigquery.dataEditor": "WRITER",
        "roles/bigquery.dataOwner": "OWNER",
    }
    dataset["access"] = [
        entry | {"role": names[entry["role"]]} if entry.get("role") in names else entry for entry in access
    ]
    _advance_etag(dataset)
    return dataset


HANDLERS = {
    "getIamPolicy": _get_policy,
    "setIamPolicy": _set_policy,
    "datasets.get": _get_dataset,
    "datasets.patch": _patch_dataset,
}
