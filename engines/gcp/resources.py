"""Finds the API of a resource's IAM policy, from a relative name, a full name or a self-link. No I/O.

A name only selects a row of `resource_table.py`, so it cannot direct the engine's token to another host.
"""

import functools
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from holdfast.core.plugin.helpers.http_json import quoted
from holdfast.engines.gcp import datasets
from holdfast.engines.gcp.resource_table import DEFAULT_SERVICES, RESOURCE_TYPES

_BASIC_TYPES = (
    (r"(projects|folders|organizations)/[^/]+", "cloudresourcemanager", "v3", "post_body"),
    (r"projects/[^/]+/serviceAccounts/[^/]+", "iam", "v1", "post_query"),
    (r"projects/[^/]+/(topics|subscriptions|snapshots|schemas)/[^/]+", "pubsub", "v1", "get"),
    (r"projects/[^/]+/(locations/[^/]+/)?secrets/[^/]+", "secretmanager", "v1", "get"),
    (r"projects/[^/]+/locations/[^/]+/keyRings/[^/]+(/cryptoKeys/[^/]+)?", "cloudkms", "v1", "get"),
    (r"b/[^/]+", "storage", "storage/v1", "storage"),
)
"""The names that have these services, whatever their host. Stored bindings depend on that."""

_STYLES: Mapping[str, tuple[str, str, Any, str, str]] = {
    "get": ("GET", ":getIamPolicy?options.requestedPolicyVersion=3", None, "POST", ":setIamPolicy"),
    "post_query": ("POST", ":getIamPolicy?options.requestedPolicyVersion=3", {}, "POST", ":setIamPolicy"),
    "post_body": ("POST", ":getIamPolicy", {"options": {"requestedPolicyVersion": 3}}, "POST", ":setIamPolicy"),
    "compute": ("GET", "/getIamPolicy?optionsRequestedPolicyVersion=3", None, "POST", "/setIamPolicy"),
    "storage": ("GET", "/iam?optionsRequestedPolicyVersion=3", None, "PUT", "/iam"),
    "object": ("GET", "/iam", None, "PUT", "/iam"),
    "dataset": ("GET", "?accessPolicyVersion=3", None, "PATCH", "?accessPolicyVersion=3"),
}
"""The method, path suffix and body of a read, and the method and path suffix of a write.

Policy version 3 is requested because earlier versions omit conditions, which a write would then lose.
"""

_NAME = re.compile(
    r"(?:https://(?P<host>\w+)\.googleapis\.com/(?P<base>(?:\w+/)??(?:v\d\w*|alpha|beta))/"
    r"|//(?P<service>\w+)\.googleapis\.com/)?(?P<path>.+)"
)


@dataclass(frozen=True)
class PolicyEndpoint:
    """The API endpoint of a resource's IAM policy."""

    service: str
    base: str
    """The API's base path, which ends with its version."""
    style: str
    name: str
    """The relative name, percent-encoded, with a leading slash."""

    @property
    def identity(self) -> str:
        """An identifier that is the same for all names of the resource."""
        return self.service + self.name

    @property
    def read(self) -> tuple[str, str, Any]:
        """The method, path and body that read the policy."""
        method, suffix, body = _STYLES[self.style][:3]
        return method, f"/{self.base}{self.name}{suffix}", body

    @property
    def write(self) -> tuple[str, str]:
        """The method and path that write the policy."""
        method, suffix = _STYLES[self.style][3:]
        return method, f"/{self.base}{self.name}{suffix}"

    def decode(self, response: Mapping[str, Any] | None) -> Mapping[str, Any]:
        """Return the policy in the response to a read."""
        return datasets.to_policy(response or {}) if self.style == "dataset" else response or {}

    def encode(self, policy: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the body of a write."""
        if self.style == "dataset":
            return datasets.to_patch(policy)
        return policy if self.service == "storage" else {"policy": policy}

    def preconditions(self, policy: Mapping[str, Any]) -> Mapping[str, str]:
        """Return the headers that make a write fail after a concurrent one, where the etag in its body does not."""
        return {"If-Match": policy["etag"]} if self.style == "dataset" and policy["etag"] else {}


@functools.lru_cache(maxsize=1024)
def policy_endpoint(resource: str) -> PolicyEndpoint | None:
    """Return a resource's policy endpoint, or None if its type is unknown or its relative name is ambiguous."""
    return _basic_endpoint(resource) or _find_in_table(resource)


def _basic_endpoint(resource: str) -> PolicyEndpoint | None:
    """Return the policy endpoint of a name in `_BASIC_TYPES`, or None."""
    path = re.sub(r"^(https:)?//[^/]+/(storage/v1/)?", "", resource).strip("/")
    path = re.sub(r"^buckets/", "b/", path)
    for pattern, service, base, style in _BASIC_TYPES:
        if re.fullmatch(pattern, path):
            return PolicyEndpoint(service, base, style, quoted(*path.split("/")))
    return None


def _find_in_table(resource: str) -> PolicyEndpoint | None:
    name = _NAME.fullmatch(resource)
    if name is None:
        return None
    wanted_service = name["base"].partition("/")[0] if name["host"] == "www" else name["host"] or name["service"]
    path = re.sub(r"^(projects/_/)?buckets/", "b/", name["path"].strip("/"))
    path = re.sub(r"^(b/[^/]+)/objects/", r"\1/o/", path)
    segments = path.split("/", 3 if path.startswith("b/") else -1)  # an object's name may contain slashes
    segments = [unquote(segment) if name["host"] else segment for segment in segments]
    if {"", ".", ".."}.intersection(segments):
        return None
    candidates = [
        PolicyEndpoint(service, base, style, relative_name)
        for pattern, service, base, style in RESOURCE_TYPES
        if service == (wanted_service or DEFAULT_SERVICES.get(pattern, service))
        if (relative_name := _match(pattern, segments))
    ]
    if len({candidate.service for candidate in candidates}) != 1:
        return None
    return next((candidate for candidate in candidates if candidate.base == name["base"]), candidates[0])


def _match(pattern: str, segments: Sequence[str]) -> str:
    """Return the encoded name, or "" if it does not match. `global` is optional for Compute Engine, as in Vault."""
    expected = pattern.split("/")
    if pattern.startswith("projects/*/global/") and len(segments) == len(expected) - 1:
        segments = [*segments[:2], "global", *segments[2:]]
    if pattern.startswith("locations/global/") and len(segments) == len(expected) - 2:
        segments = [*expected[:2], *segments]
    if len(segments) != len(expected):
        return ""
    is_match = all(part in ("*", segment) for part, segment in zip(expected, segments, strict=True))
    return quoted(*segments) if is_match else ""
