"""Copies a secret so that clients of the Azure API read the same strings, version IDs, attributes and tags.

Versions are matched by ID, because their numbers mean nothing to those clients.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from holdfast.client.migration.model import Secret, Version
from holdfast.client.sync import Client
from holdfast.proto.errors import NotFound

VERSIONS_MAX = 10_000
"""The highest `max_versions`. Azure retains all versions, and applications refer to old ones by ID."""

_TIMES = ("not_before", "expires")


@dataclass(kw_only=True)
class Plan:
    """How the target's copy differs from a secret."""

    missing: Sequence[Version]
    outdated: list[Version] = field(default_factory=list)
    """The versions whose attributes or tags differ."""
    has_other_data: bool = False
    """The target's current version is not from the source."""
    obstacle: str = ""
    """A difference that no write removes, because a version never changes."""
    newest: int = 0
    """The number of the target's newest version; 0 if it has none."""
    max_versions: int = 0


@dataclass(frozen=True)
class ExactCopy:
    """One secret in the target."""

    client: Client
    mount: str
    path: str

    def compare(self, secret: Secret, *, compare_values: bool) -> Plan:
        """Read the target's copy, and return how it differs."""
        versions = secret.versions[-VERSIONS_MAX:]
        try:
            stored = self._read("metadata")
        except NotFound:
            return Plan(missing=versions)
        copies = {copy["hex_id"]: copy for copy in stored["versions"]}
        current = next((name for name, copy in copies.items() if copy["version"] == stored["current_version"]), None)
        plan = Plan(
            missing=[version for version in versions if version.id not in copies],
            has_other_data=current is not None and all(version.id != current for version in versions),
            newest=max((copy["version"] for copy in copies.values()), default=0),
            max_versions=stored["max_versions"],
        )
        if stored["deleted_time"]:
            plan.obstacle = "the target's secret is deleted"
        elif versions[-1].id in copies and versions[-1].id != current:
            plan.obstacle = "the target has a newer version"
        elif versions[-1].id in copies and plan.missing:
            plan.obstacle = "the target lacks earlier versions"
        for version in versions:
            if (copy := copies.get(version.id)) is not None:
                plan.obstacle = plan.obstacle or self._find_obstacle(version, copy, compare_value=compare_values)
                if any(_parse(copy, name) != value for name, value in version.attributes.items()):
                    plan.outdated.append(version)
        return plan

    def apply(self, plan: Plan) -> None:
        """Update the outdated versions, and append the missing ones."""
        for version in plan.outdated:
            self._write("attributes", {"version_id": version.id, **_encode(version.attributes)})
        for number, version in enumerate(plan.missing, plan.newest + 1):
            fields = _encode({**version.attributes, "created_time": version.created, "updated_time": version.updated})
            tags = fields.pop("tags")
            content: Mapping[str, Any] | None = _load(version)
            fields |= {"version": number, "version_id": version.id, **(content or {"destroyed": True})}
            self._write("import", {"versions": [fields], "max_versions": plan.max_versions or VERSIONS_MAX})
            self._write("attributes", {"version": number, "tags": tags})

    def _find_obstacle(self, version: Version, copy: Mapping[str, Any], *, compare_value: bool) -> str:
        if any(copy[name] and version.attributes[name] is None for name in _TIMES):
            return f"only the target's version {version.id} has a start or an expiry"
        if not version.attributes["enabled"]:
            return ""
        if copy["destroyed"] or copy["deletion_time"]:
            return f"the target has no value for version {version.id}"
        if compare_value and copy["enabled"]:
            text = self._read("data", version=copy["version"]).get("text")
            if _load(version) != {"text": text}:
                return f"the target has another value for version {version.id}"
        return ""

    def _read(self, route: str, **parameters: Any) -> Mapping[str, Any]:
        return self.client.logical.read(f"{self.mount}/{route}/{self.path}", {"details": True, **parameters}).data or {}

    def _write(self, route: str, data: Mapping[str, Any]) -> None:
        self.client.logical.write(f"{self.mount}/{route}/{self.path}", data)


def _load(version: Version) -> Mapping[str, str] | None:
    return version.load_exact() if version.load_exact else None


def _parse(copy: Mapping[str, Any], name: str) -> Any:
    if name not in _TIMES:
        return copy[name]
    return datetime.fromisoformat(copy[name]) if copy[name] else None


def _encode(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: value.isoformat() if isinstance(value, datetime) else value
        for name, value in fields.items()
        if value is not None
    }
