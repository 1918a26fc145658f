"""Gives an object of every kind each history, and compares what works before and after a command."""

import asyncio
import itertools
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from support.virtual.recovery_judge.kinds import KINDS
from support.virtual.recovery_judge.subjects import REJECTIONS, Kind, Subject
from support.virtual.restored_sites import REPAIR, read_pages, restore, rotate_data_key, save
from support.virtual.simulated_sites import DR, Site

_UNSENT = f"{DR}/unsent"


@dataclass(frozen=True)
class Story:
    """What happens to an object before the histories part, in the one that is lost, and in the one that serves."""

    is_common: bool
    lost: str = ""
    serving: str = ""

    def __str__(self) -> str:
        return f"lost history: {self.lost or 'nothing'}, serving history: {self.serving or 'nothing'}"


_UNTOUCHED = Story(is_common=True)
_AFTER_FAILOVER = (
    Story(is_common=True, serving="remove"),
    Story(is_common=True, lost="rewrite", serving="remove"),
    Story(is_common=True, lost="rewrite", serving="rewrite"),
    Story(is_common=True, lost="remove"),
    Story(is_common=False, lost="create"),
    Story(is_common=False, lost="create", serving="create"),
)
_REVOKED_UNSEEN = Story(is_common=False, lost="create", serving="remove")
_AFTER_RESTORE = (
    _UNTOUCHED,
    Story(is_common=True, lost="remove"),
    Story(is_common=True, lost="rewrite"),
    Story(is_common=False, lost="create"),
)

Cast = Mapping[Subject, Story]


async def _install(site: Site, stories: Sequence[Story]) -> Cast:
    """Enable the mounts, and create the objects that both histories have."""
    cast = {}
    numbers = itertools.count()
    for title, kind in KINDS.items():
        mount = ""
        has_own_mount = bool(kind.mount_type) and kind.needs_own_mount
        for story in stories:
            if story is _REVOKED_UNSEEN and not kind.is_issued:
                continue
            name = f"n{next(numbers):03}"
            subject = Subject(title, kind, {"name": name, "mount": mount}, has_own_mount)
            if kind.mount_type and (has_own_mount or not mount):
                mount = subject.values["mount"] = await _enable(site, kind, f"m{name[1:]}")
                await subject.run(site, kind.setup)
            if story.is_common:
                await subject.create(site)
            cast[subject] = story
    return cast


async def _enable(site: Site, kind: Kind, name: str) -> str:
    table, _, mount_type = kind.mount_type.partition("/")
    await site.write(f"sys/{table}/{name}", type=mount_type, options=dict(kind.options))
    return f"auth/{name}" if table == "auth" else name


async def _act(site: Site, subject: Subject, action: str) -> None:
    if action == "create":
        await subject.create(site)
    elif action:
        await subject.run(site, getattr(subject.kind, action))


async def _observe(site: Site, cast: Cast) -> dict[Subject, bool]:
    return {subject: await subject.works(site) for subject in cast}


async def _fail_over(london: Site, paris: Site, cast: Cast, *, rotates: bool) -> None:
    await paris.follow(london)
    await asyncio.sleep(1)
    london.disconnect(paris)
    await asyncio.sleep(5)
    for subject, story in cast.items():
        await _act(london, subject, story.lost)
    if rotates:
        await rotate_data_key(london)
    await paris.recover(f"{DR}/secondary/promote", force=True)
    await asyncio.sleep(2)
    for subject, story in cast.items():
        with suppress(*(REJECTIONS if story is _REVOKED_UNSEEN else ())):
            await _act(paris, subject, story.serving)
    london.cluster.network.cut.clear()
    await london.until(lambda status: status["mode"] == "secondary" and status["whole"])


async def judge_failover(london: Site, paris: Site, *, rotates: bool) -> list[str]:
    """Return what a plain `unsent apply` has done wrong.

    rotates: whether the old primary rotates its data key, which rewrites every record.
    """
    cast = await _install(london, (*_AFTER_FAILOVER, _REVOKED_UNSEEN))
    await _fail_over(london, paris, cast, rotates=rotates)
    before = await _observe(paris, cast)
    preview = await read_pages(london, _UNSENT, "changes")
    while (await london.write(_UNSENT))["more"]:
        pass
    remaining = await read_pages(london, _UNSENT, "changes")
    faults = []
    for subject, works in (await _observe(paris, cast)).items():
        story = cast[subject]
        is_removed = story.serving == "remove"
        if before[subject] != (not is_removed and (story.is_common or story.serving == "create")):
            fault = "the requests of this kind do not have their declared effect"
        elif works and is_removed:
            fault = "revived"
        elif before[subject] and not works and not (story.lost == "remove" and subject.is_among(preview)):
            fault = "lost"
        elif story.lost and not story.serving and works != (story.lost == "create") and not subject.is_among(remaining):
            fault = "neither applied nor listed"
        else:
            continue
        faults.append(f"{subject.title} ({story}): {fault}")
    return faults


async def _repair(site: Site) -> None:
    ids = list(dict.fromkeys(row["id"] for row in await read_pages(site, REPAIR, "findings", "differences")))
    for start in range(0, len(ids), 20):
        await site.write(f"{REPAIR}/apply", ids=ids[start : start + 20], adopt_keys=True, retire_revived=True)


async def judge_repair(site: Site, *, rotates: bool) -> list[str]:
    """Return what a restore and its repair have done wrong. rotates: whether the data key is rotated in between."""
    cast = await _install(site, _AFTER_RESTORE)
    await asyncio.sleep(2)
    snapshot = await save(site)
    await asyncio.sleep(2)
    for subject, story in cast.items():
        await _act(site, subject, story.lost)
    if rotates:
        await rotate_data_key(site)
    before = await _observe(site, cast)
    await restore(site, snapshot, skip_safety_copy=True)
    preview = await read_pages(site, REPAIR, "findings", "differences", "changes")
    await _repair(site)
    remaining = await read_pages(site, REPAIR, "findings", "differences", "changes")
    faults = []
    for subject, works in (await _observe(site, cast)).items():
        story = cast[subject]
        if before[subject] != (story.lost != "remove"):
            fault = "the requests of this kind do not have their declared effect"
        elif story.is_common and before[subject] and not works:
            fault = "lost"
        elif works and not before[subject] and not subject.is_among(remaining):
            fault = "revived, and not listed"
        elif before[subject] and not works and not (subject.kind.is_issued or subject.is_among(preview)):
            fault = "lost, and not listed"  # a later key is adopted only to verify, and a client logs in again
        else:
            continue
        faults.append(f"{subject.title} ({story}): {fault}")
    return faults
