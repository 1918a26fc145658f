"""Loads an older cluster's objects with this release's plugins, and runs their checks. Contacts no server."""

import functools
import os
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks, resolve_hooks
from holdfast.core.plugin.internal.inventory import StoredObjects
from holdfast.core.plugin.internal.needs import Library, Need
from holdfast.core.plugin.records import Record, save
from holdfast.core.policy import rules
from holdfast.core.policy.engine import diagnose_rules
from holdfast.proto.errors import HoldfastError
from holdfast.server import plugins
from holdfast.server.requirements.host import check_library


class Review(msgspec.Struct):
    """What this release finds in a cluster's objects."""

    missing: list[str] = []
    """The objects whose library this installation lacks."""
    unknown: list[str] = []
    """The objects that may need a library, but could not be loaded."""
    findings: list[tuple[str, str]] = []
    """The path and the problem of each finding."""

    def check_needs(self, path: str, needs: Iterable[Need]) -> None:
        """Record the missing libraries of an object. An upgrade changes no other need."""
        for need in needs:
            if isinstance(need, Library) and (unmet := check_library(need)):
                self.missing.append(f"{path}: {unmet.problem}")


def list_paths(mounts: Sequence[Mapping[str, Any]]) -> dict[str, bool]:
    """Return the paths to read or list, each with whether its objects can need a library.

    mounts: the path, type and options of each.
    """
    return {mount["path"] + kind.path: kind.needs is not None for mount in mounts for kind in _readable_kinds(mount)}


async def review_objects(
    mounts: Sequence[Mapping[str, Any]], objects: Mapping[str, Mapping[str, Any]], policies: Sequence[Sequence[str]]
) -> Review:
    """Review a cluster. objects: the responses below each result of `list_paths`, by their own paths.

    policies: the namespace, name and text of each.
    """
    review = Review()
    for mount in mounts:
        hooks = _hooks_of(mount)
        review.check_needs(mount["path"], hooks.inventory.needs)
        view = MemoryView()
        for kind in _readable_kinds(mount):
            prefix = mount["path"] + kind.path
            for path, data in objects[prefix].items():
                if (record := _load(review, kind, path, data)) is not None:
                    save(view, kind.storage_path + path.removeprefix(prefix), record)
        view.commit()
        if view.records and hooks.diagnose is not None:
            async for finding in hooks.diagnose(_context(mount), view):
                review.findings.append((mount["path"] + finding.path, finding.problem))
    accessors = {mount["accessor"] for mount in mounts}
    for namespace, name, text in policies:
        path = f"{namespace}sys/policies/acl/{name}"
        try:
            review.findings += [(path, found.problem) for found in diagnose_rules(path, rules.read(text), accessors)]
        except HoldfastError as error:
            review.findings.append((path, error.message))
    return review


def _load(review: Review, kind: StoredObjects, path: str, data: Mapping[str, Any]) -> Record | None:
    assert kind.rebuild is not None
    try:
        record: Record = kind.rebuild(kind.kind, data)
    except HoldfastError as error:
        review.findings.append((path, error.message))
        if kind.needs is not None:
            review.unknown.append(f"{path}: {error.message}")
        return None
    review.check_needs(path, kind.needs(record) if kind.needs else ())
    return record


@functools.cache
def _builtin_hooks() -> Mapping[str, Hooks]:
    return {
        f"auth/{plugin.type}" if plugin.kind == "auth" else plugin.type: resolve_hooks(plugin.engine)
        for plugin in plugins.load(())
    }


def _hooks_of(mount: Mapping[str, Any]) -> Hooks:
    return _builtin_hooks().get(mount["type"], NO_HOOKS)


def _readable_kinds(mount: Mapping[str, Any]) -> list[StoredObjects]:
    inventory = _hooks_of(mount).inventory
    return [kind for kind in inventory.objects if kind.rebuild is not None and inventory.applies(mount["options"])]


def _context(mount: Mapping[str, Any]) -> HandlerContext:
    return HandlerContext(
        operation=Operation.READ,
        path="",
        fields={},
        data={},
        now=datetime.now(UTC),
        random_bytes=os.urandom,
        options=mount["options"],
    )
