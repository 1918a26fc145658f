"""Probes every kind of credential before and after restores: what was ended stays so, and nothing else ends."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from itertools import product

from support.virtual.recovery_judge.kinds import KINDS
from support.virtual.recovery_judge.subjects import Kind, Subject, delete, read, write
from support.virtual.restored_sites import REPAIR, read_pages, restore, save
from support.virtual.simulated_sites import Site

_TOKEN = KINDS["token"]
_CHILD = write("auth/token/create", ttl="24h").using(token="<client_token>")
_LOGIN = KINDS["user"].use
_LEASE = KINDS["database role"]
_OTP = {"key_type": "otp", "default_user": "web", "cidr_list": "10.0.0.0/8"}
_SUBSCRIPTION = "sys/notifications/subscriptions/<name>"
_REMOVAL = write("sys/person-removal/start", person="<name>")


def _access_key(**data: bool) -> Kind:
    return replace(
        _TOKEN,
        create=[write("auth/token/access-key", policies="default", ttl="24h", **data)],
        use=write("auth/token/lookup-accessor", accessor="<accessor>"),
        remove=[write("auth/token/revoke-accessor", accessor="<accessor>")],
    )


def _grandchild(*remove: str) -> Kind:
    """remove: the routes that revoke its grandparent, and then its parent."""
    ancestors = [write("auth/token/create", id="<name>-0", ttl="24h")]
    ancestors.append(write("auth/token/create", id="<name>-1", ttl="24h").using(token="<name>-0"))
    revocations = [write(f"auth/token/{route}", token=f"<name>-{number}") for number, route in enumerate(remove)]
    return replace(_TOKEN, create=[*ancestors, _CHILD], remove=revocations)


_ENDED = {
    **{title: KINDS[title] for title in ("token", "token of a login", "secret ID", "AppRole role")},
    "access key": _access_key(),
    "access key for all regions": _access_key(all_regions=True, no_parent=True),
    "descendant": _grandchild("revoke"),
    "child of a revoked orphan": _grandchild("revoke-orphan", "revoke"),
    "lease": replace(
        _LEASE,
        create=[*_LEASE.create, _LEASE.use],
        use=write("sys/leases/lookup", lease_id="<lease_id>"),
        expects={"state": "held"},
        remove=[write("sys/leases/revoke", lease_id="<lease_id>", sync=True)],
    ),
    "certificate": replace(
        KINDS["root CA"],
        setup=[*KINDS["root CA"].setup, *KINDS["root CA"].create],
        create=[write("<mount>/issue/r", common_name="web")],
        use=read("<mount>/cert/<serial_number>"),
        expects={"revocation_time": 0},
        remove=[write("<mount>/revoke", serial_number="<serial_number>")],
    ),
    "subscription": Kind(
        setup=[write("sys/notifications/config", allowed_hosts=["hooks.example.test"])],
        create=[write(_SUBSCRIPTION, url="https://hooks.example.test/", types=["kv-v2/*"])],
        use=read(_SUBSCRIPTION),
        rewrite=(),
        remove=[delete(_SUBSCRIPTION)],
    ),
    "person": replace(KINDS["user"], create=[*KINDS["user"].create, _LOGIN], remove=[_REMOVAL]),
}
_ENDED_BY_PROBING = {
    "one-time password": Kind(
        mount_type="mounts/ssh",
        setup=[write("<mount>/roles/r", **_OTP)],
        create=[write("<mount>/creds/r", ip="10.0.0.1")],
        use=(_VERIFY := write("<mount>/verify", otp="<key>")),
        rewrite=(),
        remove=[_VERIFY],
    ),
    "person without an entity": replace(KINDS["user"], remove=[_LOGIN, _REMOVAL]),
}
"""A probe changes these, so they are probed only at the end."""
_SPARED = {
    "descendant of an orphan": _grandchild("revoke-orphan"),
    "orphan of an orphan": _grandchild("revoke-orphan", "revoke-orphan"),
    "person who returned": replace(
        _ENDED["person"], remove=[_REMOVAL, write("sys/person-removal/restore", person="<name>")]
    ),
}
"""Their `remove` leaves them valid."""

OLDER, NEWER, SAFETY_COPY = range(3)


async def judge_restores(site: Site, order: Sequence[int], *, revive: bool = False) -> list[str]:
    """Restore snapshots in an order, repair, and return what is wrong.

    Each kind has credentials from before each of two snapshots. Half of them are ended after both.
    revive: whether the last restore is to undo that.
    """
    kinds = _ENDED | _ENDED_BY_PROBING | _SPARED
    mounts = {title: await _enable(site, kind, f"m{number}") for number, (title, kind) in enumerate(kinds.items())}
    cast: dict[Subject, tuple[int, bool]] = {}
    snapshots = []
    for first in (OLDER, NEWER):
        for (title, kind), is_ended in product(kinds.items(), (True, False)):
            subject = Subject(title, kind, {"name": f"n{len(cast):03}", "mount": mounts[title]}, has_own_mount=False)
            await subject.create(site)
            cast[subject] = first, is_ended
        snapshots.append(await _save(site))
    for subject, (_, is_ended) in cast.items():
        await subject.run(site, subject.kind.remove if is_ended else ())
    snapshots.append(await _save(site))

    async def probe(moment: str, restored: int, *, is_revived: bool = False, is_last: bool = False) -> list[str]:
        faults = []
        for subject, (first, is_ended) in cast.items():
            is_probed = is_last or subject.title not in _ENDED_BY_PROBING
            should_work = not is_ended or subject.title in _SPARED or is_revived
            # A snapshot need not have what was created after it.
            if is_probed and (first <= restored or not should_work) and await subject.works(site) != should_work:
                is_later_lease = subject.title == "lease" and first > min(order) and is_last
                if not (is_later_lease and should_work):  # the repair was told to revoke it
                    faults.append(f"{moment}: {subject} is {'lost' if should_work else 'revived'}")
        return faults

    faults = await probe("before the restore", SAFETY_COPY)
    for count, restored in enumerate(order, 1):
        is_revived = revive and count == len(order)
        await restore(site, snapshots[restored], skip_safety_copy=True, revive=is_revived)
        faults += await probe(f"after restore {count}", restored, is_revived=is_revived)
    differences = await read_pages(site, REPAIR, "differences")
    if not revive:
        faults += [f"{row['path']} is listed although it is kept" for row in differences if row["action"] == "retire"]
    await site.write(f"{REPAIR}/apply", ids=[row["id"] for row in differences], retire_revived=revive)
    await asyncio.sleep(30)
    if revive:  # the repair repeats every revocation, but no person's removal
        cast = {subject: story for subject, story in cast.items() if not subject.title.startswith("person")}
    return faults + await probe("after the repair", order[-1], is_last=True)


async def _enable(site: Site, kind: Kind, name: str) -> str:
    table, _, mount_type = kind.mount_type.partition("/")
    if mount_type:
        await site.write(f"sys/{table}/{name}", type=mount_type)
    mount = f"auth/{name}" if table == "auth" else name
    await Subject("", kind, {"mount": mount}, has_own_mount=False).run(site, kind.setup)
    return mount


async def _save(site: Site) -> bytes:
    """A snapshot's time is in whole seconds, and revocations need some to reach the descendants."""
    await asyncio.sleep(5)
    snapshot = await save(site)
    await asyncio.sleep(2)
    return snapshot
