"""What the removal of a person revokes. People are restored, so that only a revocation rejects a token."""

import itertools
from typing import Any

import pytest
from support.node.leases import live_credentials
from support.node.old_records import storing_without
from support.node.removals import Company

from holdfast.core.leases.times import TRIES_MAX
from holdfast.core.tokens import store
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound, PermissionDenied, Unavailable
from holdfast.storage.transaction import Transaction

ALL = {"revoke_created": True}

ROLE = "auth/approle/role/web"


async def count_credentials(company: Company) -> int:
    try:
        return len(await live_credentials(company.node))
    except NotFound:
        return 0


async def accepted(company: Company, entity_id: str, *tokens: str) -> list[bool]:
    await company.send("restore", entity_id)
    return [await company.accepts(token) for token in tokens]


@pytest.mark.parametrize("omitted", [(), ("entity_id",)], ids=["new leases", "leases without an owner"])
async def test_tokens_of_every_method_end_with_their_children_and_leases(omitted: tuple[str, ...]) -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "sys/auth/other", {"type": "userpass"})
    await node.ask("update", "auth/token/roles/as", {"allowed_entity_aliases": "bot"})
    first, second, bob = await company.hire("ann"), await company.hire("lee", "other"), await company.hire("bob")
    ann = first["entity_id"]
    await node.ask("update", "identity/entity/merge", {"to_entity_id": ann, "from_entity_ids": [second["entity_id"]]})
    parent = first["client_token"]
    tokens = [
        parent,
        second["client_token"],
        await node.token_by("auth/token/create", token=parent),
        await node.token_by("auth/token/create", {"type": "batch"}, token=parent),
        await node.token_by("auth/token/create/as", {"entity_alias": "bot"}, token=parent),
    ]
    with storing_without(*omitted):
        leases = [await company.lease(token) for token in tokens]
    await company.lease(bob["client_token"])

    preview = await company.send("preview", second["entity_id"])
    assert [lease["lease_id"] for lease in preview["leases"]] == sorted(leases)
    assert all([await company.accepts(token) for token in tokens])

    status = await company.remove("lee")
    assert (status["state"], status["revoked"]) == ("complete", {"tokens": 3, "leases": 5, "created": 0})
    assert await count_credentials(company) == 1
    with pytest.raises(PermissionDenied):
        await company.log_in("ann")
    assert await accepted(company, ann, *tokens, bob["client_token"]) == [False] * 5 + [True]


async def test_leases_of_batch_logins_end_unless_they_are_too_old_to_record_their_owner() -> None:
    company = await Company.create()
    ann, bob = [(await company.hire(name, settings={"token_type": "batch"}))["client_token"] for name in ("ann", "bob")]
    with storing_without("entity_id"):
        old = await company.lease(ann)
    new, of_bob = await company.lease(ann), await company.lease(bob)
    assert (await company.send("preview", "ann"))["unknown_owner"] == {"batch_token_lease": 1}
    await company.remove("ann")
    assert [await company.has_lease(lease) for lease in (old, new, of_bob)] == [True, False, True]


async def test_disabling_alone_revokes_nothing_even_after_an_earlier_removal() -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    await company.remove("ann")
    await company.send("restore", ann)
    token = (await company.log_in("ann"))["client_token"]
    await company.lease(token)
    await company.set_disabled(ann, disabled=True)
    company.restart_job()
    await company.run_jobs()
    await company.set_disabled(ann, disabled=False)
    assert await company.accepts(token)
    assert await count_credentials(company) == 1
    assert (await company.remove("ann"))["revoked"] == {"tokens": 1, "leases": 1, "created": 0}


async def test_person_who_is_restored_before_the_job_runs_keeps_only_their_new_tokens() -> None:
    company = await Company.create()
    old = await company.hire("ann")
    await company.send("start", "ann")
    await company.send("restore", "ann")
    company.node.jobs.advance(1)
    new = await company.log_in("ann")
    await company.run_jobs()
    assert [await company.accepts(login["client_token"]) for login in (old, new)] == [False, True]


async def test_entity_that_is_deleted_before_the_job_runs_loses_its_leases() -> None:
    company = await Company.create()
    ann = await company.hire("ann")
    await company.lease(ann["client_token"])
    await company.send("start", "ann")
    await company.node.ask("delete", f"identity/entity/id/{ann['entity_id']}")
    await company.run_jobs()
    assert await count_credentials(company) == 0


@pytest.mark.parametrize("removal_commits_first", [True, False])
@pytest.mark.parametrize("racer", ["login", "child", "orphan", "lease"])
async def test_request_that_races_the_removal_fails_or_is_revoked(racer: str, removal_commits_first: bool) -> None:
    company = await Company.create()
    node = company.node
    ann = await company.hire("ann")
    obtained: list[str] = []

    async def race() -> None:
        match racer:
            case "login":
                obtained.append((await company.log_in("ann"))["client_token"])
            case "lease":
                await company.lease(ann["client_token"])
            case _:
                options = {"no_parent": racer == "orphan"}
                obtained.append(await node.token_by("auth/token/create", options, token=ann["client_token"]))

    if removal_commits_first:
        node.before_write(lambda: company.send("start", "ann", ALL))
        with pytest.raises(PermissionDenied):
            await race()
    else:
        node.before_write(race)
        await company.send("start", "ann", ALL)
    await company.run_jobs()
    assert not any(await accepted(company, ann["entity_id"], *obtained))
    assert await count_credentials(company) == 0


async def test_orphan_that_another_orphan_creates_behind_the_scan_is_revoked() -> None:
    company = await Company.create()
    node = company.node
    ann = await company.hire("ann")
    orphans = [await node.token_by("auth/token/create-orphan", token=ann["client_token"])]

    async def create_successor() -> None:
        orphans.append(await node.token_by("auth/token/create-orphan", token=orphans[0]))

    await company.send("start", "ann", ALL)
    node.before_write(create_successor)
    await company.run_jobs()
    assert await accepted(company, ann["entity_id"], *orphans) == [False, False]


async def test_wrapped_tokens_are_revoked_before_they_are_unwrapped() -> None:
    company = await Company.create()
    node = company.node
    ann = await company.hire("ann")
    responses = [
        await node.respond("update", "auth/userpass/login/ann", {"password": "a-long-password"}, wrap_ttl_s=600),
        await node.respond("update", "auth/token/create-orphan", token=ann["client_token"], wrap_ttl_s=600),
    ]
    preview = await company.send("preview", "ann")
    assert (len(preview["created"]), preview["unknown_owner"]) == (1, {})
    await company.remove("ann", ALL)
    tokens = [await node.token_by("sys/wrapping/unwrap", token=one.wrap_info["token"]) for one in responses]
    assert await accepted(company, ann["entity_id"], *tokens) == [False, False]


async def test_next_leader_finishes_a_removal_that_was_interrupted_at_any_write() -> None:
    for interrupted_at in itertools.count(1):
        company = await Company.create()
        node = company.node
        await node.ask("update", "lease/config/down", {"ttl": "1h", "failures": 1})
        ann = await company.hire("ann")
        with storing_without("entity_id"):  # only its token links such a lease to the person
            await company.lease(ann["client_token"])
            stuck = await company.lease(ann["client_token"], "down")
        await company.send("start", "ann")
        propose, writes = node.consensus.propose, itertools.count(1)

        async def fail_once(batch: Any, *, at: Any = (propose, writes, interrupted_at), **more: Any) -> Any:
            inner, counter, last = at
            outcome = await inner(batch, **more)
            if next(counter) == last:
                raise Unavailable("this node is no longer the leader")
            return outcome

        node.consensus.propose = fail_once
        try:
            await company.job.turn()
        except Unavailable:
            node.consensus.propose = propose
        else:
            break
        await node.jobs.expire_leases()
        company.restart_job()
        await company.run_jobs()
        status = await company.status(ann["entity_id"])
        assert status["revoked"] == {"tokens": 1, "leases": 2, "created": 0}
        assert [lease["lease_id"] for lease in status["pending_leases"]] == [stuck]
        assert await accepted(company, ann["entity_id"], ann["client_token"]) == [False]
    assert interrupted_at > 4


async def test_failing_revocation_is_reported_and_retried_also_after_a_repetition() -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "lease/config/r", {"ttl": "1h", "failures": 1})
    ann = await company.hire("ann")
    with storing_without("entity_id"):
        await company.lease(ann["client_token"])
    for attempts in range(1, TRIES_MAX + 2):
        status = await company.remove("ann")
        (pending,) = status["pending_leases"]
        assert status["state"] == "waiting_for_leases"
        assert pending["failed_attempts"] >= min(attempts, 1)
        assert pending["error"]
        node.jobs.advance(900)  # the longest backoff is 10 minutes, plus a quarter of jitter and a slot
    await node.ask("update", "lease/config/r", {"ttl": "1h"})
    await company.run_jobs()
    assert (await company.status(ann["entity_id"]))["state"] == "complete"
    assert await count_credentials(company) == 0


async def test_unreadable_token_does_not_stop_the_removal_but_leaves_it_incomplete() -> None:
    company = await Company.create()
    node = company.node
    ann = await company.hire("ann")
    txn = Transaction(node.consensus, node.barrier)
    txn.put(f"{store.tokens_prefix(store.ROOT)}/id/{'0' * 64}", b"damaged")
    await node.consensus.propose(txn.batch(), timeout_s=1)
    status = await company.remove("ann")
    assert (status["state"], status["unreadable"], status["revoked"]["tokens"]) == ("incomplete", 1, 1)
    assert await accepted(company, ann["entity_id"], ann["client_token"]) == [False]


async def test_removal_rests_while_a_record_is_damaged_and_resumes_after_the_repair() -> None:
    company = await Company.create()
    node = company.node
    ann = await company.hire("ann")
    await company.send("start", "ann")
    path = f"{store.tokens_prefix(store.ROOT)}/salt"
    damage, repair = (Transaction(node.consensus, node.barrier) for _ in range(2))
    repair.put(path, await Transaction(node.consensus, node.barrier).get(path))
    damage.delete(path)
    await node.consensus.propose(damage.batch(), timeout_s=1)
    commits = []
    node.consensus.subscribe(lambda revision, _: commits.append(revision))
    has_written = []
    for elapsed_s in (0, 1, 10):
        node.time += elapsed_s
        commits.clear()
        await company.job.turn()
        has_written.append(bool(commits))
    assert has_written == [True, False, True]
    await node.consensus.propose(repair.batch(), timeout_s=1)
    node.time += 10
    await company.job.turn()
    assert await accepted(company, ann["entity_id"], ann["client_token"]) == [False]


class Creations:
    """One object of each kind, created with a token."""

    def __init__(self, company: Company, name: str) -> None:
        self._company = company
        self._name = name

    async def create(self, token: str) -> None:
        node = self._company.node
        first = await node.token_by("auth/token/create-orphan", token=token)
        self._orphan = await node.token_by("auth/token/create-orphan", token=first)
        await node.ask("update", "auth/token/revoke", {"token": first})
        self._lease = await self._company.lease(await node.token_by("auth/token/create", token=self._orphan))
        self._nested = await node.token_by(
            "auth/token/create", {"policies": ["default"]}, token=token, namespace="team"
        )
        keys = [{"policies": ["default"], "no_parent": True, "all_regions": everywhere} for everywhere in (False, True)]
        self._keys = [await node.ask("update", "auth/token/access-key", key, token=token) for key in keys]
        self._secret_ids = [await node.ask("update", f"{ROLE}/secret-id", token=one) for one in (token, self._orphan)]
        await node.ask("update", f"secret/data/{self._name}", {"data": {"password": "p"}})
        await node.ask("update", f"secret/rotation/{self._name}", {"after_days": 30, "immediately": False}, token=token)

    async def in_effect(self) -> set[bool]:
        company = self._company
        rotation = await company.node.ask("read", f"secret/rotation/{self._name}")
        return {
            await company.accepts(self._orphan),
            await company.accepts(self._nested, namespace="team"),
            await self._succeeds("sys/leases/lookup", lease_id=self._lease),
            *[await self._succeeds("auth/token/lookup-accessor", accessor=key["accessor"]) for key in self._keys],
            *[await self._succeeds(f"{ROLE}/secret-id/lookup", secret_id=one["secret_id"]) for one in self._secret_ids],
            rotation["enabled"],
            bool(rotation["next_rotation"]),
        }

    async def _succeeds(self, path: str, **data: str) -> bool:
        try:
            return await self._company.node.ask("update", path, data) is not None
        except InvalidArgument, NotFound, PermissionDenied:
            return False


async def company_with_creations() -> tuple[Company, Creations, Creations]:
    company = await Company.create()
    node = company.node
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", ROLE)
    await node.ask("update", "secret/rotators/default", {"type": "password"})
    both = Creations(company, "ann"), Creations(company, "bob")
    for name, creations in zip(("ann", "bob"), both, strict=True):
        await creations.create((await company.hire(name))["client_token"])
    return company, *both


async def test_what_a_person_created_is_listed_and_revoked_only_on_request() -> None:
    company, of_ann, of_bob = await company_with_creations()
    await company.remove("ann")
    preview = await company.send("preview", "ann")
    assert [(one["kind"], one["path"]) for one in preview["created"]] == [
        *[("access_key", "auth/token/access-key")] * 2,
        ("orphan_token", "auth/token/create-orphan"),
        ("orphan_token", "team/auth/token/create"),
        ("rotation", "secret/rotation/ann"),
        *[("secret_id", f"{ROLE}/secret-id")] * 2,
    ]
    assert preview["unknown_owner"] == {}
    assert await of_ann.in_effect() == {True}

    status = await company.remove("ann", ALL)
    assert (status["state"], status["revoked"]["created"]) == ("complete", 7)
    assert (await of_ann.in_effect(), await of_bob.in_effect()) == ({False}, {True})
    assert (await company.send("preview", "ann"))["created"] == []


async def test_repetition_continues_an_unfinished_revocation_of_creations() -> None:
    company, of_ann, of_bob = await company_with_creations()
    await company.send("start", "ann", ALL)
    status = await company.remove("ann")
    assert (await of_ann.in_effect(), await of_bob.in_effect()) == ({False}, {True})
    assert (status["state"], status["revoke_created"]) == ("complete", True)
    assert not (await company.remove("ann"))["revoke_created"]


async def test_removal_of_a_person_who_returned_does_not_inherit_revoke_created() -> None:
    company = await Company.create()
    ann = await company.hire("ann")
    await company.send("start", "ann", ALL)
    await company.send("restore", "ann")
    orphan = await company.node.token_by("auth/token/create-orphan", token=ann["client_token"])
    await company.remove("ann")
    assert await company.accepts(orphan)


async def test_objects_that_record_no_creator_are_counted_as_unknown() -> None:
    with storing_without("creators"):
        company, *_ = await company_with_creations()
    preview = await company.send("preview", "ann")
    assert [one["kind"] for one in preview["created"]] == ["rotation"]
    assert preview["unknown_owner"] == {"access_key": 4, "orphan_token": 4, "secret_id": 4}


async def test_orphan_of_an_orphan_with_an_unknown_creator_is_unknown_too() -> None:
    company = await Company.create()
    node = company.node
    ann = (await company.hire("ann"))["client_token"]
    with storing_without("creators"):
        old = await node.token_by("auth/token/create-orphan", token=ann)
    await node.token_by("auth/token/create-orphan", token=old)
    await node.token_by("auth/token/create-orphan")
    assert (await company.send("preview", "ann"))["unknown_owner"] == {"orphan_token": 2}


async def test_preview_without_an_audit_log_says_that_the_reads_are_unknown() -> None:
    company = await Company.create()
    await company.hire("ann")
    preview = await company.send("preview", "ann")
    assert (preview["secrets_read"], preview["certificates"], preview["audit"]["complete"]) == (None, None, False)
    assert [gap["reason"] for gap in preview["audit"]["gaps"]] == ["no_file_device"]


async def test_status_without_a_removal_is_an_error() -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    await company.set_disabled(ann, disabled=True)
    with pytest.raises(HoldfastError, match="no removal"):
        await company.status(ann)
