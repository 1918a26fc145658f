"""A removal is complete only when nothing remains that the operator has not removed or kept."""

from typing import Any

import pytest
from support.node.leases import LeaseEngine, lease_node
from support.node.removals import Company

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.proto.errors import NotFound

ORPHAN = "auth/token/create-orphan"


def remaining(status: dict[str, Any]) -> list[tuple[str, str]]:
    assert status["state"] == ("incomplete" if status["remaining"] else "complete")
    return [(one["kind"], one["id"]) for one in status["remaining"]]


async def test_similar_entities_and_accounts_stay_until_they_are_removed_or_kept() -> None:
    company = await Company.create()
    node = company.node
    for mount in ("other", "spare", "third"):
        await node.ask("update", f"sys/auth/{mount}", {"type": "userpass"})
    ann, similar = await company.hire("ann@example.com"), await company.hire("ann", "other")
    for name, mount in (("ann", "spare"), ("ann", "third"), ("anna", "spare")):
        await company.add_user(name, mount)
    spare, third = "auth/spare/users/ann", "auth/third/users/ann"

    status = await company.remove("ann@example.com")
    assert remaining(status) == [("entity", similar["entity_id"]), ("account", spare), ("account", third)]
    assert [await company.accepts(one["client_token"]) for one in (ann, similar)] == [False, True]
    assert (await company.send("preview", "ann@example.com"))["similar_accounts"] == [spare, third]

    await company.remove(similar["entity_id"])
    await node.ask("delete", f"identity/entity/id/{similar['entity_id']}")  # its account stays closed
    await node.ask("delete", spare)
    assert remaining(await company.status(ann["entity_id"])) == [("account", third)]
    assert remaining(await company.remove("ann@example.com", {"keep": [third]})) == []
    await company.log_in("ann", "third")


async def test_entity_of_a_replaced_user_remains_because_it_may_be_the_same_persons() -> None:
    company = await Company.create()
    before = await company.hire("ann")
    orphan = await company.node.token_by("auth/token/create-orphan", token=before["client_token"])
    await company.node.ask("delete", "auth/userpass/users/ann")
    await company.hire("ann")

    status = await company.remove("ann", {"revoke_created": True})
    assert await company.accepts(orphan)
    assert (status["state"], remaining(status)) == ("incomplete", [("entity", before["entity_id"])])
    assert (await company.remove(before["entity_id"], {"revoke_created": True}))["state"] == "complete"
    assert not await company.accepts(orphan)


async def test_search_names_the_account_of_someone_who_never_logged_in() -> None:
    company = await Company.create()
    await company.add_user("ann")
    found = await company.send("search", "Ann@example.com")
    assert (found["matches"], [one["id"] for one in found["similar"]]) == ([], ["auth/userpass/users/ann"])


async def test_kept_creation_is_spared_with_its_leases_even_by_revoke_created() -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["client_token"]
    kept, other = [await company.node.auth(ORPHAN, token=ann) for _ in range(2)]
    leases = [await company.lease(one["client_token"]) for one in (kept, other)]
    assert sorted(remaining(await company.remove("ann"))) == sorted(
        ("orphan_token", one["accessor"]) for one in (kept, other)
    )
    keep = {"keep": [kept["accessor"]]}
    assert remaining(await company.remove("ann", keep)) == [("orphan_token", other["accessor"])]
    await company.send("start", "ann", keep | {"revoke_created": True})
    assert remaining(await company.remove("ann")) == []  # it continues the unfinished run, and its exception
    assert [await company.accepts(one["client_token"]) for one in (kept, other)] == [True, False]
    assert [await company.has_lease(lease) for lease in leases] == [True, False]


async def test_orphan_batch_tokens_end_with_revoke_created_and_stay_ended_after_a_restore() -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "sys/namespaces/team")
    ann, bob = [(await company.hire(name))["client_token"] for name in ("ann", "bob")]
    batch = {"type": "batch", "ttl": "1h"}
    orphan = await node.token_by(ORPHAN, token=ann)
    tokens = [await node.token_by(ORPHAN, batch, token=one) for one in (ann, orphan, bob)]
    nested = await node.token_by("auth/token/create", batch | {"policies": ["default"]}, token=ann, namespace="team")
    leases = [await company.lease(token) for token in tokens]
    await node.ask("update", "auth/token/revoke", {"token": orphan})

    async def accepted() -> list[bool]:
        return [await company.accepts(nested, namespace="team"), *[await company.accepts(one) for one in tokens]]

    assert remaining(await company.remove("ann")) == [("orphan_batch_tokens", "batch-tokens")]
    assert remaining(await company.remove("ann", {"revoke_created": True, "keep": "batch-tokens"})) == []
    assert all([*await accepted(), *[await company.has_lease(lease) for lease in leases]])

    assert remaining(await company.remove("ann", {"revoke_created": True})) == []
    assert remaining(await company.remove("ann")) == []
    assert [await company.has_lease(lease) for lease in leases] == [False, False, True]
    await company.send("restore", "ann")
    node.jobs.advance(1)
    assert await accepted() == [False, False, False, True]
    ann = (await company.log_in("ann"))["client_token"]
    assert await company.accepts(await node.token_by(ORPHAN, batch, token=ann))


async def test_machine_is_not_taken_for_the_person_in_its_metadata() -> None:
    company = await Company.create()
    node = company.node
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/web", {"role_id": "web"})
    secret = await node.ask("update", "auth/approle/role/web/secret-id", {"metadata": '{"email": "pat@example.com"}'})
    machine = await node.auth("auth/approle/login", {"role_id": "web", "secret_id": secret["secret_id"]}, token="")
    await node.ask("update", f"identity/entity/id/{machine['entity_id']}", {"metadata": {"mail": "pat@example.com"}})
    pat = await company.hire("pat")
    with pytest.raises(NotFound):
        await company.send("start", "pat@example.com")
    assert [one["id"] for one in (await company.send("search", "pat@example.com"))["similar"]] == [pat["entity_id"]]
    assert remaining(await company.remove("pat")) == []
    assert await company.accepts(machine["client_token"])


class _LeavingEngine(LeaseEngine):
    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        await super().revoke(context, view)
        context.report_remnant("a session", "end it", context.ttl_s)


async def test_status_lists_what_a_revocation_could_not_end_until_it_expires() -> None:
    company = Company(await lease_node(_LeavingEngine(), ttl="1h"))
    await company.set_up_logins()
    ann, bob = await company.hire("ann"), await company.hire("bob")
    await company.lease(ann["client_token"])
    await company.remove("ann")
    (remnant,) = (await company.remove("ann"))["not_recalled"]
    assert (remnant["path"], remnant["what"], remnant["remedy"]) == ("lease/creds/r", "a session", "end it")
    assert (await company.remove(bob["entity_id"]))["not_recalled"] == []
    company.node.jobs.advance(3601)
    assert (await company.status(ann["entity_id"]))["not_recalled"] == []


async def test_similar_name_in_a_parent_namespace_remains_for_callers_who_may_search_there() -> None:
    company = await Company.create()
    outer = (await company.hire("quinn"))["entity_id"]
    await company.node.ask("update", "sys/namespaces/team")
    await company.set_up_logins(namespace="team")
    inner = (await company.hire("quinn", namespace="team"))["entity_id"]
    preview = await company.send("preview", inner, namespace="team")
    assert [one["id"] for one in preview["similar_entities"]] == [outer]
    status = await company.remove(inner, namespace="team")
    assert (status["state"], [one["id"] for one in status["remaining"]]) == ("incomplete", [outer])

    policy = """path "team/*" { capabilities = ["read", "update", "sudo"] }
    path "sys/person-removal/search" { capabilities = ["update"] }"""
    await company.node.ask("update", "sys/policies/acl/team-only", {"policy": policy})
    without_sudo = await company.node.token_by("auth/token/create", {"policies": ["team-only"]})
    for token in (without_sudo, (await company.hire("boss", namespace="team"))["client_token"]):
        assert (await company.status(inner, token=token, namespace="team"))["remaining"] == []
    assert (await company.remove(inner, {"keep": [outer]}, namespace="team"))["state"] == "complete"


async def test_status_hides_the_paths_that_were_kept_outside_the_callers_namespaces() -> None:
    company = await Company.create()
    for namespace in ("team", "other"):
        await company.node.ask("update", f"sys/namespaces/{namespace}")
        await company.set_up_logins(namespace=namespace)
    quinn = (await company.hire("quinn", namespace="team"))["entity_id"]
    boss = (await company.hire("boss", namespace="team"))["client_token"]
    own, foreign = "team/auth/userpass/users/quinn@example.com", "other/auth/userpass/users/quinn@example.org"
    status = await company.remove(quinn, {"keep": [own, foreign, "batch-tokens"]}, namespace="team")
    assert status["kept"] == [own, foreign, "batch-tokens"]
    assert (await company.status(quinn, token=boss, namespace="team"))["kept"] == [own, "batch-tokens"]
