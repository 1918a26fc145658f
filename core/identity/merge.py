"""Merges entities that represent the same client.

The surviving entity receives the others' aliases, groups, policies and MFA secrets; their metadata is discarded. A
token keeps its original entity ID, which immediately resolves to the survivor in one step, even after further merges.
The survivor records the others' names, so that a resource policy that denies one of them still applies.

A merge finds MFA secrets by listing them, so it conflicts with a concurrent enrollment.
"""

from collections.abc import Sequence
from datetime import datetime

import msgspec

from holdfast.core.identity.directory import Directory
from holdfast.core.identity.external_groups import with_standing_of
from holdfast.core.identity.membership import with_groups
from holdfast.core.identity.records import ALIASES_MAX, MERGED_MAX, Alias, Entity, with_former_names
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


async def merge(
    directory: Directory,
    *,
    into: Entity,
    others: Sequence[Entity],
    keep: Sequence[str],
    force: bool,
    now: datetime,
) -> Entity:
    """Store and return the merged entity, and delete the others.

    keep: the IDs of the aliases to keep where several belong to the same mount.
    force: resolve remaining conflicts in favor of `into`, or else of the first of `others`.

    Raises FailedPrecondition for an unresolved conflict, and for merging a disabled entity into an enabled one, which
    would re-enable its tokens and logins. A removed entity is never merged: its removal covers exactly its own logins.
    """
    if any(entity.removed for entity in (into, *others)):
        raise FailedPrecondition(
            "one of the entities is a removed person's: remove the others too, or run `holdfast person restore` first"
        )
    if not into.disabled and any(source.disabled for source in others):
        raise FailedPrecondition(
            "one of the entities is disabled, and merging would re-enable its tokens: enable it first, or"
            " disable the entity to merge into"
        )
    merged = tuple(dict.fromkeys([*into.merged, *(id_ for source in others for id_ in (source.id, *source.merged))]))
    if len(merged) > MERGED_MAX:
        raise FailedPrecondition(f"over {MERGED_MAX} entities would have been merged into the target entity in total")
    aliases = _merge_aliases(into, others, keep, force=force)
    entity = msgspec.structs.replace(
        into,
        aliases=aliases,
        policies=tuple(dict.fromkeys(policy for source in (into, *others) for policy in source.policies)),
        merged=merged,
        updated=now,
    )
    entity = msgspec.structs.replace(entity, merged_names=_merged_names(into, others))
    entity = with_former_names(entity, (name for source in others for name in source.former_names or ()))
    entity = await with_groups(directory, entity, join=[id_ for source in others for id_ in source.groups], leave=())
    entity = with_standing_of(entity, (into, *others))
    for source in others:
        directory.drop_entity(source)
        await directory.move_mfa_secrets(source.id, into.id)
    # Earlier merged IDs are rewritten too, because they pointed to the entities deleted here.
    await directory.put_entity(entity, into)
    return entity


def _merged_names(into: Entity, others: Sequence[Entity]) -> tuple[str, ...]:
    earlier = (name for source in (into, *others) for name in source.merged_names or ())
    return tuple(dict.fromkeys([*earlier, *(source.name for source in others)]))


def _merge_aliases(into: Entity, others: Sequence[Entity], keep: Sequence[str], *, force: bool) -> tuple[Alias, ...]:
    by_mount: dict[str, list[Alias]] = {}
    for source in (into, *others):
        for alias in source.aliases:
            by_mount.setdefault(alias.mount_accessor, []).append(alias)
    unknown = set(keep) - {alias.id for candidates in by_mount.values() if len(candidates) > 1 for alias in candidates}
    if unknown:
        raise InvalidArgument(
            "one of the aliases in conflicting_alias_ids_to_keep is not in conflict",
            field="conflicting_alias_ids_to_keep",
        )
    aliases = [_choose_alias(candidates, keep, force=force) for candidates in by_mount.values()]
    if len(aliases) > ALIASES_MAX:
        raise FailedPrecondition(f"the merged entity would have over {ALIASES_MAX} aliases: remove some first")
    return tuple(aliases)


def _choose_alias(candidates: Sequence[Alias], keep: Sequence[str], *, force: bool) -> Alias:
    """Return the alias to keep among those of one mount."""
    if len(candidates) == 1:
        return candidates[0]
    if len({(alias.name, alias.site) for alias in candidates}) > len({alias.name for alias in candidates}):
        raise FailedPrecondition(
            "the entities have the same alias of a local auth mount in different clusters, and keeping only one could"
            " give the user a new, unrestricted entity in the other cluster: keep both entities, and add them to"
            " a group that has their common policies",
            details={"conflicting_alias_ids": ",".join(alias.id for alias in candidates)},
        )
    kept = [alias for alias in candidates if alias.id in keep]
    if len(kept) > 1:
        raise InvalidArgument(
            "an entity can have only one alias per mount: keep only one of the conflicting aliases",
            field="conflicting_alias_ids_to_keep",
        )
    if not kept and not force:
        raise FailedPrecondition(
            "the entities have aliases of the same mount, and only one can be kept: list it in"
            " conflicting_alias_ids_to_keep, or set force to keep the alias of the entity merged into",
            details={"conflicting_alias_ids": ",".join(alias.id for alias in candidates)},
        )
    return kept[0] if kept else candidates[0]
