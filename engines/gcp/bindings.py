"""What a service account may do: roles by resource, as Vault writes them, and the policies of IAM that say so. Pure.

resource "//cloudresourcemanager.googleapis.com/projects/shop" {
  roles = ["roles/viewer"]
}
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.common.hcl import Body, HclError, parse, plain, refuse
from holdfast.core.plugin import Text
from holdfast.core.plugin.helpers.http_json import quoted
from holdfast.proto.errors import InvalidArgument

Bindings = dict[str, list[str]]

_PLACES = (
    (r"(projects|folders|organizations)/[^/]+", "cloudresourcemanager", "v3", "POST"),
    (r"projects/[^/]+/serviceAccounts/[^/]+", "iam", "v1", "POST"),
    (r"projects/[^/]+/(topics|subscriptions|snapshots|schemas)/[^/]+", "pubsub", "v1", "GET"),
    (r"projects/[^/]+/(locations/[^/]+/)?secrets/[^/]+", "secretmanager", "v1", "GET"),
    (r"projects/[^/]+/locations/[^/]+/keyRings/[^/]+(/cryptoKeys/[^/]+)?", "cloudkms", "v1", "GET"),
)
"""Resources, and the service, its version, and the method by which their policies are read."""

_BUCKET = re.compile(r"(?:b|buckets)/([^/]+)")


@dataclass(frozen=True)
class PolicyPlace:
    """Where a resource's policy is. read: method, path and body. write: method and path. wrapped: whether it is written
    inside an object."""

    service: str
    read: tuple[str, str, Any]
    write: tuple[str, str]
    wrapped: bool = True


def place(resource: str) -> PolicyPlace | None:
    """Of a resource, by its full or relative name; None for a kind that is not known here.

    Version 3 is asked for: others lack the conditions of bindings, which writing them back would lose."""
    path = re.sub(r"^(https:)?//[^/]+/(storage/v1/)?", "", resource).strip("/")
    for pattern, service, version, method in _PLACES:
        if re.fullmatch(pattern, path):
            base = f"/{version}{quoted(*path.split('/'))}"
            if service == "cloudresourcemanager":
                asked: tuple[str, Any] = "", {"options": {"requestedPolicyVersion": 3}}
            else:
                asked = "?options.requestedPolicyVersion=3", {} if method == "POST" else None
            read = (method, f"{base}:getIamPolicy{asked[0]}", asked[1])
            return PolicyPlace(service, read, ("POST", f"{base}:setIamPolicy"))
    if bucket := _BUCKET.fullmatch(path):
        base = f"/storage/v1/b{quoted(bucket[1])}/iam"
        read = ("GET", f"{base}?optionsRequestedPolicyVersion=3", None)
        return PolicyPlace("storage", read, ("PUT", base), wrapped=False)
    return None


def read(text: str) -> Bindings:
    """Roles by resource. Raises Misplaced."""
    found: Bindings = {}
    for item in parse(text).items:
        body = item.value.value
        if item.key != "resource" or len(item.labels) != 1 or not isinstance(body, Body):
            refuse(item.at, 'expected resource "..." { roles = [...] }')
        if place(item.labels[0]) is None:
            refuse(item.at, "this type of resource is not supported: see the documentation of the GCP engine")
        lists = [member.value.value for member in body.items if member.key == "roles"]
        roles = [role.value for one in lists for role in one] if all(isinstance(one, list) for one in lists) else []
        if not roles or not all(isinstance(role, str) and "roles/" in role for role in roles):
            refuse(item.at, 'a resource must have roles, such as ["roles/viewer"]')
        if any("*" in name for name in (item.labels[0], *roles)):
            refuse(item.at, "* is not a wildcard here: name each resource and each role")
        found.setdefault(item.labels[0], []).extend(roles)
    return found


def without(text: str, other: str) -> str:
    """The bindings of a text that another one lacks."""
    kept = {(_policy_of(resource), role) for resource, roles in read(other).items() for role in roles}
    left = {name: [one for one in roles if (_policy_of(name), one) not in kept] for name, roles in read(text).items()}
    return "\n".join(
        f"resource {json.dumps(name, ensure_ascii=False)} {{ roles = {json.dumps(roles, ensure_ascii=False)} }}"
        for name, roles in left.items()
        if roles
    )


def _policy_of(resource: str) -> str:
    """The same for all names of a resource."""
    found = place(resource)
    return found.write[1] if found else resource


@dataclass(frozen=True, kw_only=True)
class BindingsText(Text):
    """Bindings as text, or the same in base64."""

    bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "bindings"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        text = plain(super().read(value, name))
        try:
            read(text)
        except HclError as misplaced:
            raise InvalidArgument(f"{name}: {misplaced.located(text).message}", field=name) from None
        except (InvalidArgument, TypeError):
            raise InvalidArgument(f"{name} cannot be parsed", field=name) from None
        return text


def changed(policy: Mapping[str, Any], member: str, roles: list[str], *, given: bool) -> dict[str, Any] | None:
    """A policy in which a member has some roles, or has them no more; None where that is so already. Bindings with
    conditions are somebody else's. A service account that was deleted is called otherwise, and counts as the same."""
    deleted = f"deleted:{member}?uid="
    bindings, left, same = [dict(one) for one in policy.get("bindings") or ()], set(roles), True
    for one in bindings:
        if one.get("condition") or one.get("role") not in left:
            continue
        left.discard(one["role"])
        members = [who for who in one.get("members") or () if who != member and not who.startswith(deleted)]
        members += [member] if given else []
        same = same and sorted(members) == sorted(one.get("members") or ())
        one["members"] = members
    if given:
        bindings += [{"role": role, "members": [member]} for role in sorted(left)]
        same = same and not left
    return None if same else {**policy, "bindings": [one for one in bindings if one.get("members")]}
