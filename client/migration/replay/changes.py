"""Tracks the logged changes of policies, mounts and roles, which can explain why a request has another result now."""

import heapq
import re
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from holdfast.client.migration.replay.entries import Entry

SUBJECTS_MAX = 100_000
_TIMES_MAX = 16
"""The number of changes that are retained for each subject: the latest ones."""

_WRITES = frozenset(("create", "update", "patch", "delete"))
_SNAPSHOT_PATH = "sys/storage/raft/snapshot"

_POLICY = re.compile(r"sys/(?:policies/acl|policy)/(.+)")
_MOUNT = re.compile(r"sys/(?:mounts/|(?=auth/))(.+)(?<!/tune)")
_IDENTITY = re.compile(r"identity/(?:entity|group)(?:-alias)?(?:/.*)?")
_ROLE = re.compile(r"(?!sys/|identity/).+?/(?:roles?|static-roles?|certs|users|keys)/([^/]+)(?:/policies|/period)?")


class Subject(NamedTuple):
    """Something that decides requests. kind: "policy", "mount", "role" or "identity". An empty name stands for all."""

    kind: str
    name: str = ""

    def __str__(self) -> str:
        if self.kind == "identity":
            return "an entity or a group"
        return f"the {self.kind} {self.name}" if self.name else f"a {self.kind}"


class Changes:
    """The times of changes, which may be noted in any order. imported: when the import of the snapshot began."""

    def __init__(self, imported: datetime) -> None:
        self._imported = imported
        self._snapshot: datetime | None = None
        self._times: dict[Subject, list[datetime]] = {}

    @property
    def snapshot_time(self) -> datetime:
        """The time of the last logged snapshot before the import, or else that of the import."""
        return self._snapshot or self._imported

    def note(self, entry: Entry) -> None:
        """Note a request that Vault served."""
        if entry.call.operation not in _WRITES:
            if entry.call.path == _SNAPSHOT_PATH and entry.time <= self._imported:
                self._snapshot = max(self._snapshot or entry.time, entry.time)
        elif (subject := _find_subject(entry)) and (subject in self._times or len(self._times) < SUBJECTS_MAX):
            times = self._times.setdefault(subject, [])
            (heapq.heappush if len(times) < _TIMES_MAX else heapq.heappushpop)(times, entry.time)

    def find(self, subjects: Iterable[Subject], first: datetime, last: datetime) -> Subject | None:
        """Return a subject that changed between the snapshot and each of the requests from `first` to `last`."""
        snapshot = self.snapshot_time
        for subject in subjects:
            times = self._times.get(subject, ())
            if last <= snapshot:
                if any(last < time <= snapshot for time in times):
                    return subject
            elif first >= snapshot and any(snapshot < time < first for time in times):
                return subject
        return None


def _find_subject(entry: Entry) -> Subject | None:
    path, namespace = entry.call.path, entry.call.namespace
    if entry.mount_type in ("kv", "generic", "cubbyhole"):
        return None
    if match := _POLICY.fullmatch(path):
        return Subject("policy", namespace + match[1].lower())
    if match := _MOUNT.fullmatch(path):
        return Subject("mount", f"{namespace}{match[1].removesuffix('/')}/")
    if path == "sys/remount":  # its paths are hashed
        return Subject("mount")
    if _IDENTITY.fullmatch(path):
        return Subject("identity", namespace)
    if match := _ROLE.fullmatch(path):
        return Subject("role", namespace + match[1].lower())
    return None
