"""SSH issuers, users, secret IDs and tokens in the ledger, and rotations of the data key, which rewrite them all."""

import random
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from support.virtual.recovery_judge.kinds import KINDS, SSH_ROLE
from support.virtual.recovery_judge.subjects import REJECTIONS, Subject, delete, write
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.world import BaseWorld
from support.virtual.restored_sites import read_pages, rotate_data_key
from support.virtual.simulated_sites import DR, Site

PATHS = ("ssh/", "auth/")
"""The changes and differences that `Access` settles."""

_UNSENT = f"{DR}/unsent"
_SSH_ISSUER = replace(
    KINDS["SSH CA"],
    create=[
        write("ssh/issuers/import/<name>", key_type="ed25519"),
        write("ssh/roles/<name>", issuer_ref="<issuer_id>", **SSH_ROLE),
    ],
    use=write("ssh/issue/<name>", key_type="ed25519"),
    rewrite=[write("ssh/config/issuers", default="<issuer_id>")],
    remove=[delete("ssh/issuer/<issuer_id>")],
)
_KINDS = {
    "SSH issuer": _SSH_ISSUER,
    **{title: KINDS[title] for title in ("user", "password", "token of a login", "secret ID", "AppRole role")},
}
_MOUNTS = {"mounts/ssh": "ssh", "auth/userpass": "auth/userpass", "auth/approle": "auth/approle"}

Rows = Sequence[Mapping[str, Any]]


class Access:
    """A credential works exactly if nobody removed it. Until the operator has acted, a listed one is excused."""

    def __init__(self, world: BaseWorld, seed: int) -> None:
        self._world = world
        self._rng = random.Random(f"access {seed}")  # so that the other steps of a seed stay the same
        self.subjects: list[Subject] = []
        self._removed: set[Subject] = set()

    async def install(self, site: Site) -> None:
        for mount_type in _MOUNTS:
            await site.write(f"sys/{mount_type}", type=mount_type.partition("/")[2])
        for title in _KINDS:
            await self._create(site, title)

    async def work(self, site: Site) -> None:
        for _ in range(self._rng.randint(1, 4)):
            action = self._rng.choice(("create", "rewrite", "remove", "remove"))
            subject = self._rng.choice(self.subjects)
            if action == "create":
                await self._create(site, self._rng.choice(list(_KINDS)))
            elif await subject.works(site):
                self._note(site, action, subject)
                await subject.run(site, getattr(subject.kind, action))
                if action == "remove":
                    self._removed.add(subject)
        if self._rng.random() < 0.3:
            self._world.trace.add(f"{site.cluster}: the data key is rotated")
            self._world.counts["data key rotations"] += 1
            await rotate_data_key(site)

    async def revoke_some_tokens(self, site: Site) -> None:
        """Revoke by prefix at a new primary, which may not have received the tokens."""
        for subject in self.subjects:
            if subject.kind.is_issued and self._rng.random() < 0.5:
                self._note(site, "remove", subject)
                await subject.run(site, subject.kind.remove)
                self._removed.add(subject)

    async def _create(self, site: Site, title: str) -> None:
        kind = _KINDS[title]
        values = {"name": f"n{len(self.subjects):03}", "mount": _MOUNTS[kind.mount_type]}
        subject = Subject(title, kind, values, has_own_mount=kind is _SSH_ISSUER)  # all issuers share one row
        self._note(site, "create", subject)
        await subject.create(site)
        self.subjects.append(subject)

    def _note(self, site: Site, action: str, subject: Subject) -> None:
        self._world.trace.add(f"{site.cluster}: {action} {subject}")
        self._world.counts[f"{subject.title}: {action}"] += 1

    async def observe(self, site: Site) -> dict[Subject, bool]:
        return {subject: await subject.works(site) for subject in self.subjects}

    async def check_unchanged(self, site: Site, before: Mapping[Subject, bool], command: str) -> None:
        """A command may only bring a credential into the state that it should have."""
        for subject, works in (await self.observe(site)).items():
            if works != before[subject] and works == (subject in self._removed):
                raise Violation(f"{'revived' if works else 'lost'}: {subject} was right until {command}")

    async def settle_failover(self, london: Site, paris: Site) -> None:
        """Force each row that names a credential in the wrong state, one at a time."""
        rows = await read_pages(london, _UNSENT, "changes")
        for subject in await self._find_wrong(paris, rows):
            named = [row for row in rows if row["status"] == "conflict" and subject.is_named(row)]
            for row in named:
                before = await self.observe(paris)
                self._world.trace.add(f"  {row['path']} is forced")
                self._world.counts["forced rows"] += 1
                await london.write(_UNSENT, id=row["id"], force=True)
                await self.check_unchanged(paris, before, f"{row['path']} was forced")
        await self.settle(paris, rows)

    async def settle(self, site: Site, rows: Rows) -> None:
        """Repeat the listed removals by hand, and give up the listed credentials that were lost."""
        for subject in await self._find_wrong(site, rows):
            self._note(site, "remove", subject)
            with suppress(*REJECTIONS):
                await subject.run(site, subject.kind.remove)
            self._removed.add(subject)
            if await subject.works(site):
                raise Violation(f"revived: {subject} cannot be removed again")

    async def _find_wrong(self, site: Site, rows: Rows) -> list[Subject]:
        wrong = []
        for subject, works in (await self.observe(site)).items():
            if works != (subject in self._removed):
                continue
            if not subject.is_among(rows) and (works or not subject.kind.is_issued):  # a client logs in again
                raise Violation(f"unlisted: {subject} was {'revived' if works else 'lost'}")
            wrong.append(subject)
        return wrong
