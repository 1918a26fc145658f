"""Parsing of Vault's HCL bindings (IAM roles by resource), and the corresponding edits to IAM policies. No I/O.

resource "//cloudresourcemanager.googleapis.com/projects/shop" {
  roles = ["roles/viewer"]
}
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.common.hcl import Body, HclError, parse, plain, reject
from holdfast.core.plugin import Text
from holdfast.core.plugin.presentation import Format
from holdfast.engines.gcp.resources import policy_endpoint
from holdfast.proto.errors import InvalidArgument

Bindings = dict[str, list[str]]

_DISK_SNAPSHOT = re.compile(r'(//compute\.googleapis\.com/projects/[^/"]+)/snapshots/')
"""Requests get `global/` inserted. In a record of 0.6.0, this name stands for the grant that it made in Pub/Sub."""


def read(text: str) -> Bindings:
    """Parse bindings into roles by resource. Raises HclError."""
    bindings: Bindings = {}
    for item in parse(text).items:
        body = item.value.value
        if item.key != "resource" or len(item.labels) != 1 or not isinstance(body, Body):
            reject(item.at, 'expected resource "..." { roles = [...] }')
        if policy_endpoint(item.labels[0]) is None:
            reject(item.at, "this type of resource is unknown or ambiguous: use //SERVICE.googleapis.com/NAME")
        lists = [member.value.value for member in body.items if member.key == "roles"]
        roles = (
            [role.value for role_list in lists for role in role_list]
            if all(isinstance(role_list, list) for role_list in lists)
            else []
        )
        if not roles or not all(isinstance(role, str) and "roles/" in role for role in roles):
            reject(item.at, 'a resource must have roles, such as ["roles/viewer"]')
        if any("*" in name for name in (item.labels[0], *roles)):
            reject(item.at, "* is not a wildcard here: name each resource and each role")
        bindings.setdefault(item.labels[0], []).extend(roles)
    return bindings


def subtract(text: str, other: str) -> str:
    """Return the bindings that are in `text` but not in `other`, as HCL."""
    retained = {(policy_of(resource), role) for resource, roles in read(other).items() for role in roles}
    remaining = {
        name: [role_name for role_name in roles if (policy_of(name), role_name) not in retained]
        for name, roles in read(text).items()
    }
    return to_text(remaining)


def to_text(bindings: Bindings) -> str:
    """Return bindings as HCL."""
    return "\n".join(
        f"resource {json.dumps(name, ensure_ascii=False)} {{ roles = {json.dumps(roles, ensure_ascii=False)} }}"
        for name, roles in bindings.items()
        if roles
    )


def policy_of(resource: str) -> str:
    """Return a canonical identifier that is the same for all names of a resource."""
    endpoint = policy_endpoint(resource)
    return endpoint.identity if endpoint else resource


@dataclass(frozen=True, kw_only=True)
class BindingsText(Text):
    """A bindings parameter: HCL, optionally base64-encoded."""

    bytes_max: int = 16 * 1024
    value_format: Format | None = Format.MULTILINE
    kind: ClassVar[str] = "bindings"

    def read(self, value: Any, name: str) -> Any:
        """Validate the bindings and return them as a decoded string."""
        text = plain(super().read(value, name))
        try:
            read(text)
        except HclError as error:
            raise InvalidArgument(f"{name}: {error.located(text).message}", field=name) from None
        except InvalidArgument, TypeError:
            raise InvalidArgument(f"{name} cannot be parsed", field=name) from None
        return _DISK_SNAPSHOT.sub(r"\1/global/snapshots/", text)


def update_policy(policy: Mapping[str, Any], member: str, roles: list[str], *, given: bool) -> dict[str, Any] | None:
    """Return the policy with the roles granted to the member (`given`) or revoked, or None if nothing changes.

    Conditional bindings are left untouched. The member's `deleted:` form is treated as the same member.
    """
    deleted = f"deleted:{member}?uid="
    bindings, pending, unchanged = [dict(binding) for binding in policy.get("bindings") or ()], set(roles), True
    for binding in bindings:
        if binding.get("condition") or binding.get("role") not in pending:
            continue
        pending.discard(binding["role"])
        members = [
            principal
            for principal in binding.get("members") or ()
            if principal != member and not principal.startswith(deleted)
        ]
        members += [member] if given else []
        unchanged = unchanged and sorted(members) == sorted(binding.get("members") or ())
        binding["members"] = members
    if given:
        bindings += [{"role": role, "members": [member]} for role in sorted(pending)]
        unchanged = unchanged and not pending
    return None if unchanged else {**policy, "bindings": [binding for binding in bindings if binding.get("members")]}
