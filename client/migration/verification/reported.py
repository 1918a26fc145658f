"""Decides whether a finding of the import explains a difference, such as a missing role that the import left out."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable

from holdfast.common.migration.findings import Finding

_DETAIL = re.compile(r"(.*) \((accessor \S+|version \d+( and older)?|the [\d,]+ oldest versions)\)", re.DOTALL)
_WHOLE_MOUNT = ("auth method", "identity store", "lease")
"""The kinds whose finding covers the contents of a mount if it has the mount's name."""

_CHANGED = {
    "disabled entity": ("entity", {"disabled", "aliases"}),
    "entity policy": ("entity", {"policies"}),
    "group policy": ("group", {"policies"}),
    "kv configuration": ("kv configuration", {"max_versions", "cas_required", "delete_version_after"}),
    "policy": ("policy", {"policy"}),
}
"""The findings about objects that are imported in a changed form: the object's noun, and the changed properties."""

_SUBSTITUTED = {
    "database connection": {"connection_details"},
    "pki issuer": {"usage"},
}
"""The properties that the import changes in an object that it reports, and imports nevertheless."""

_ALWAYS_PRESENT = ("configuration", "OIDC issuer", "OIDC key", "OIDC provider")
"""The kinds for which the cluster can have a default object in place of one that was not imported."""

_UNNAMED = {"CORS configuration": "sys/config/cors", "quota configuration": "sys/quotas/config"}
"""The paths of the objects whose findings have no name."""

_ROOT_ROTATION = {"rotation_period", "rotation_schedule", "rotation_window"}
_ANY_VERSION = "version"


class ReportedObjects:
    """The objects that an import left out or withheld, by the last word of their kind and by their name."""

    def __init__(self, findings: Iterable[Finding] = ()) -> None:
        self._missing: set[tuple[str, str]] = set()
        self._changed: dict[tuple[str, str], set[str]] = defaultdict(set)
        self._mounts: set[str] = set()
        for finding in findings:
            self._add(finding.kind, finding.name)

    def _add(self, kind: str, name: str) -> None:
        detail = _DETAIL.fullmatch(name)
        if kind in _WHOLE_MOUNT and name.endswith("/"):
            self._mounts.add(name)
        elif kind == "kv secret" and name.endswith("/*"):
            self._mounts.add(name.removesuffix("*"))
        elif kind in _UNNAMED:
            self._missing.add((_noun(kind), name + _UNNAMED[kind]))
        elif kind in _CHANGED:
            noun, properties = _CHANGED[kind]
            self._changed[noun, name] |= properties
        elif detail and detail[2].startswith("accessor"):
            self._missing.add((_noun(kind), detail[2].removeprefix("accessor ")))
        elif detail and kind.startswith("kv "):
            self._changed["secret", detail[1]].add(detail[2] if kind == "kv version" else _ANY_VERSION)
        else:
            self._missing.add((_noun(kind), name))

    def explains_absence(self, kind: str, names: Collection[str]) -> bool:
        """Return whether the import reported that it lacks an object. names: what the report may call the object."""
        nouns = (_noun(kind), "mapping") if _noun(kind) in ("user", "group") else (_noun(kind),)
        if any((noun, name) in self._missing for noun in nouns for name in names):
            return True
        return kind != "mount" and any(name.startswith(mount) for mount in self._mounts for name in names)

    def explains_substitute(self, kind: str, names: Collection[str], properties: Iterable[str]) -> bool:
        """Return whether the import reported an object, and these properties are those of what took its place."""
        remaining = set(properties)
        if self.explains_absence("root rotation schedule", names):
            remaining -= _ROOT_ROTATION
        if self.explains_absence(kind, names):
            remaining -= remaining if kind.endswith(_ALWAYS_PRESENT) else _SUBSTITUTED.get(kind, set())
        return not remaining

    def explains_change(self, kind: str, name: str, properties: Iterable[str]) -> bool:
        """Return whether the import reported that it changed all these properties of an object."""
        changed = self._changed.get((kind, name), ())
        return all(item in changed or item.partition(" ")[0] in changed for item in properties)


def _noun(kind: str) -> str:
    """Return the part of a kind on which the report and the verification agree, such as "role" or "static role"."""
    return next((noun for noun in ("static role", "password policy") if kind.endswith(noun)), kind.rpartition(" ")[2])
