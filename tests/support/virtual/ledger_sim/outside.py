"""Judges a plain `unsent apply` only by what clients can do at both clusters, before and after it."""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass
from unittest import mock

from support.virtual.ledger_sim.ledger import Entry, World
from support.virtual.recovery_judge.subjects import Call, Kind, Subject, delete, read, write
from support.virtual.replication_sim.environment import Violation
from support.virtual.simulated_sites import Site

from holdfast.core.leases import expiration_manager


@dataclass(frozen=True, kw_only=True)
class Story:
    """The requests before the fork and at each cluster, and the one that shows whether something works."""

    common: Sequence[Call] = ()
    london: Sequence[Call]
    paris: Sequence[Call] = ()
    use: Call
    stays: bool | None = None
    """Whether it must work afterwards, if the two clusters disagree: True after an expiry, False after a revocation."""


_TOKEN = write("auth/token/create", policies="default", ttl="24h")
_LOOKUP = read("auth/token/lookup-self").using(token="<client_token>")
_RENEWAL = write("auth/token/renew", token="<client_token>", increment="24h")
_USER = write("auth/userpass/users/<name>", password="a long password")
_LOGIN = write("auth/userpass/login/<name>", password="a long password").using(token="")
_ROLE = write("auth/approle/role/<name>", role_id="<name>")
_SECRET_ID = write("auth/approle/role/<name>/secret-id")
_ROLE_LOGIN = write("auth/approle/login", role_id="<name>", secret_id="<secret_id>").using(token="")
_LEASE = [
    write("db/roles/<name>", db_name="main", creation_statements="CREATE {{name}}", default_ttl="1h", max_ttl="24h"),
    read("db/creds/<name>"),
]
_LEASE_RENEWAL = write("sys/leases/renew", lease_id="<lease_id>", increment="10h")
_PUT = write("secret/data/<name>", data={"v": "1"})
_READS = 'path "secret/data/*" { capabilities = ["read"] }\n'
_DENIES = 'path "secret/data/<name>" { capabilities = ["deny"] }\n'

_STORIES = {
    "expired token": Story(
        common=[_TOKEN],
        london=[write("auth/token/renew", token="<client_token>", increment="1s")],
        paris=[_RENEWAL],
        use=_LOOKUP,
        stays=True,
    ),
    "revoked token": Story(
        common=[_TOKEN],
        london=[write("auth/token/revoke", token="<client_token>")],
        paris=[_RENEWAL],
        use=_LOOKUP,
        stays=False,
    ),
    "revoked lease": Story(
        common=_LEASE,
        london=[write("sys/leases/revoke", lease_id="<lease_id>")],
        paris=[_LEASE_RENEWAL],
        use=_LEASE_RENEWAL,
        stays=False,
    ),
    "expired lease": Story(
        common=_LEASE,
        london=[write("sys/leases/renew", lease_id="<lease_id>", increment="1s")],
        paris=[_LEASE_RENEWAL],
        use=_LEASE_RENEWAL,
        stays=True,
    ),
    "revoked access key": Story(
        common=[write("auth/token/access-key", policies="default", ttl="24h", all_regions=True, no_parent=True)],
        london=[write("auth/token/revoke-accessor", accessor="<accessor>")],
        use=write("auth/token/lookup-accessor", accessor="<accessor>"),
        stays=False,
    ),
    "destroyed secret ID": Story(
        common=[_ROLE, _SECRET_ID],
        london=[write("auth/approle/role/<name>/secret-id/destroy", secret_id="<secret_id>")],
        use=_ROLE_LOGIN,
        stays=False,
    ),
    "removed person": Story(
        common=[_USER, _LOGIN],
        london=[write("sys/person-removal/start", person="<entity_id>")],
        use=_LOGIN,
        stays=False,
    ),
    "orphaned child": Story(
        common=[write("auth/token/create", id="<name>-parent-token", ttl="24h"), _TOKEN.using(token="<client_token>")],
        london=[write("auth/token/revoke-orphan", token="<name>-parent-token")],
        paris=[_RENEWAL],
        use=_LOOKUP,
    ),
    "repeated and deleted user": Story(
        london=[_USER], paris=[_USER, delete("auth/userpass/users/<name>")], use=_LOGIN, stays=False
    ),
    "repeated and deleted secret": Story(
        london=[_PUT], paris=[_PUT, delete("secret/metadata/<name>")], use=read("secret/data/<name>"), stays=False
    ),
    "new secret ID": Story(common=[_ROLE], london=[_SECRET_ID], use=_ROLE_LOGIN, stays=False),
    "denied secret": Story(
        common=[write("sys/policies/acl/<name>", policy=_READS), write("auth/token/create", policies="<name>")],
        london=[write("sys/policies/acl/<name>", policy=_READS + _DENIES), _PUT],
        use=read("secret/data/<name>").using(token="<client_token>"),
    ),
}


class OutsideJudge:
    """Its methods are in the order of a failover. `observe` needs both clusters to serve."""

    def __init__(self, world: World) -> None:
        self._world = world
        rng = random.Random(repr(world.rng.getstate()))  # so that the other steps of a seed stay the same
        self._stories: dict[Subject, Story] = {}
        for number, (title, story) in enumerate(_STORIES.items()):
            if rng.random() < 0.6:
                kind = Kind(create=story.common, use=story.use, rewrite=(), remove=())
                self._stories[Subject(title, kind, {"name": f"judged{number}"}, has_own_mount=False)] = story
        self._expected: dict[Subject | Entry, bool] = {}

    async def create(self, london: Site) -> None:
        for subject, story in self._stories.items():
            await subject.create(london)
            if story.common is _LEASE:
                folder = f"db/creds/{subject.values['name']}/"
                [name] = (await subject.send(london, Call("list", f"sys/leases/lookup/{folder}", {})))["keys"]
                subject.values["lease_id"] = folder + name

    async def change_at_london(self, london: Site) -> None:
        for subject, story in self._stories.items():
            self._world.counts[f"judged: {subject.title}"] += 1
            for call in story.london:
                fields = await subject.send(london, call)
                subject.values |= {name: fields[name] for name in ("secret_id",) if name in fields}
        # An idle job of the simulation rests for 8 s. The leader would take that for an outage, and expire no lease.
        with mock.patch.object(expiration_manager, "GAP_S", 10.0):
            await asyncio.sleep(expiration_manager.GRACE_S + 25)
        await london.write("auth/token/tidy")

    async def change_at_paris(self, paris: Site) -> None:
        for subject, story in self._stories.items():
            await subject.run(paris, story.paris)

    async def observe(self, london: Site, paris: Site) -> None:
        outputs = [entry for entry in self._world.entries if entry.kind != "password"]
        for one in (*self._stories, *self._world.access.subjects, *outputs):
            at_london, at_paris = await one.works(london), await one.works(paris)
            stays = self._stories[one].stays if isinstance(one, Subject) and one in self._stories else None
            if one in self._stories and (at_london == at_paris) != (stays is None):
                raise Violation(f"story: the requests of {one} give {at_london} at london, {at_paris} at paris")
            if at_london == at_paris or stays is not None:
                self._expected[one] = at_paris if stays is None else stays
            elif isinstance(one, Subject) and not at_paris:  # only ciphertext and secrets may arrive
                self._expected[one] = False

    async def check(self, paris: Site) -> None:
        await asyncio.sleep(15)  # for the revocations
        for one, expected in self._expected.items():
            if await one.works(paris) != expected:
                raise Violation(f"{'lost' if expected else 'revived'}: {one}, after a plain `unsent apply`")
