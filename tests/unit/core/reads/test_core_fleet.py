"""The work that a fleet of tokens causes, in compilations, policy evaluations and record reads."""

import hashlib
from typing import Any
from unittest.mock import patch

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.read_front import without_caches
from support.sample_plugins.other_engines import DoorMethod

from holdfast.auth.jwt.engine import JwtMethod
from holdfast.core.audit import AuditBroker
from holdfast.core.namespaces import engine as namespaces
from holdfast.core.pipeline.admission import Admission
from holdfast.core.policy import store
from holdfast.core.policy.acl import Acl
from holdfast.core.sys import mounts
from holdfast.proto.errors import NotFound, PermissionDenied, Unauthenticated
from holdfast.storage.cache import RecordCache


def count(target: Any, name: str) -> Any:
    return patch.object(target, name, autospec=True, side_effect=getattr(target, name))


async def create_fleet(pattern: str, names: list[str], **more: Any) -> tuple[CoreNode, list[str]]:
    """Return a node and a token for each name. Each token has its own entity, and the policies p0 and default."""
    node = await CoreNode(methods=[DoorMethod()], **more).bootstrap()
    await node.ask("update", "sys/auth/door", {"type": "door"})
    accessor = (await node.ask("read", "sys/auth"))["door/"]["accessor"]
    pattern = pattern.replace("NAME", f"{{{{identity.entity.aliases.{accessor}.name}}}}")
    await node.ask("update", "sys/policies/acl/p0", {"policy": f'path "{pattern}" {{ capabilities = ["read"] }}'})
    for name in names:
        await node.ask("update", f"secret/data/{name}/x", {"data": {"of": name}})
    return node, [await node.token_by(f"auth/door/login/{name}", token="") for name in names]


async def test_each_policy_is_compiled_once_for_all_sets_that_contain_it() -> None:
    node, _ = await create_fleet("secret/*", ["a"])
    for name in "abcd":
        await node.ask("update", f"sys/policies/acl/{name}", {"policy": 'path "secret/*" { capabilities = ["read"] }'})
    tokens = [await node.token_by("auth/token/create", {"policies": [a, b]}) for a in "ab" for b in "cd"]
    with count(store, "_compile") as compile_policy:
        for token in tokens:
            await node.ask("read", "secret/data/a/x", token=token)
    assert sorted(call.args[0] for call in compile_policy.call_args_list) == ["a", "b", "c", "d", "default"]


async def test_tokens_with_equal_policies_share_decisions_and_responses() -> None:
    node, tokens = await create_fleet("secret/*", ["a", "b", "c"])
    for token in tokens:
        await node.ask("read", "auth/token/lookup-self", token=token)
    for _ in range(3):
        await node.ask("read", "secret/data/a/x", token=tokens[0], as_stored=True)
    await node.ask("update", "auth/token/revoke", {"token": tokens[0]})
    with count(Acl, "decide") as decide, patch.object(node.consensus, "get", wraps=node.consensus.get) as get:
        for token in tokens[1:]:
            assert (await node.ask("read", "secret/data/a/x", token=token, as_stored=True))["data"]
    assert (decide.call_count, get.call_count) == (0, 0)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "secret/data/a/x", token=tokens[0], as_stored=True)


async def test_tokens_whose_templates_render_differently_share_no_decision() -> None:
    node, (ann, bob) = await create_fleet("secret/data/NAME/*", ["ann", "bob"])
    for _ in range(3):
        await node.ask("read", "secret/data/ann/x", token=ann, as_stored=True)
        await node.ask("read", "secret/data/bob/x", token=bob, as_stored=True)
        with pytest.raises(PermissionDenied):
            await node.ask("read", "secret/data/ann/x", token=bob, as_stored=True)


async def test_tokens_of_different_namespaces_share_no_decision() -> None:
    node, (outer,) = await create_fleet("n/secret/*", ["a"])
    await node.ask("update", "sys/namespaces/n")
    await node.ask("update", "sys/mounts/secret", {"type": "kv"}, namespace="n")
    await node.ask("update", "secret/data/x", {"data": {}}, namespace="n")
    inner = await node.token_by("auth/token/create", {"policies": ["p0"]}, namespace="n")
    for _ in range(2):
        await node.ask("read", "secret/data/x", token=outer, namespace="n")
        with pytest.raises(PermissionDenied):
            await node.ask("read", "secret/data/x", token=inner, namespace="n")


async def test_a_shared_decision_does_not_admit_a_token_outside_its_networks() -> None:
    node, _ = await create_fleet("secret/*", ["a"])
    await node.ask("update", "auth/token/roles/bound", {"token_bound_cidrs": ["10.0.0.0/24"]})
    token = await node.token_by("auth/token/create/bound", {"policies": ["p0"]})
    for _ in range(3):
        await node.ask("read", "secret/data/a/x", token=token, remote_address="10.0.0.1:1", as_stored=True)
        with pytest.raises(Unauthenticated):
            await node.ask("read", "secret/data/a/x", token=token, remote_address="192.0.2.1:1", as_stored=True)


def test_no_cached_decision_can_be_for_a_path_that_the_decision_key_ignores() -> None:
    name = store._IDENTITY_MOUNT.removesuffix("/")
    assert name in mounts.RESERVED
    assert name in namespaces.RESERVED


async def test_reading_many_secrets_does_not_evict_tokens() -> None:
    node, tokens = await create_fleet("secret/*", list("abcdefgh"), cache_bytes=250_000)
    for number in range(300):
        await node.ask("update", f"secret/data/many/{number}", {"data": {}})
    for token in tokens:
        await node.ask("read", "secret/data/a/x", token=token)
    for number in range(300):
        await node.ask("read", f"secret/data/many/{number}", as_stored=True)
    assert node.core._cache.size_bytes <= 250_000
    with patch.object(node.consensus, "get", wraps=node.consensus.get) as get:
        for token in tokens:
            await node.ask("read", "secret/data/a/x", token=token)
    assert get.call_count <= 3, "only the records of the secret"


async def test_a_full_cache_admits_a_secret_only_when_it_is_read_again() -> None:
    node, _ = await create_fleet("secret/*", ["a"], cache_bytes=250_000)
    for number in range(200):
        await node.ask("update", f"secret/data/many/{number}", {"data": {}})
    for number in range(150):
        await node.ask("read", f"secret/data/many/{number}", as_stored=True)
    with count(RecordCache, "keep") as keep:
        for number in range(150, 200):
            await node.ask("read", f"secret/data/many/{number}", as_stored=True)
    assert keep.call_count == 0
    for _ in range(2):
        await node.ask("read", "secret/data/many/199", as_stored=True)
    with patch.object(node.consensus, "get", wraps=node.consensus.get) as get:
        await node.ask("read", "secret/data/many/199", as_stored=True)
    assert get.call_count == 0


async def test_session_dependencies_do_not_evict_sessions() -> None:
    node, tokens = await create_fleet("secret/*", [f"n{number}" for number in range(68)], cache_bytes=500_000)
    for _ in range(2):
        with count(Admission, "_load_session") as load:
            for token in tokens:
                assert await node.core.inspector.knows_token(token, "")
                await node.ask("read", "secret/data/n0/x", token=token)
    assert load.call_count == 0


async def test_the_sessions_of_one_role_share_their_equal_fields() -> None:
    node, tokens = await create_fleet("secret/*", ["a", "b"])
    for token in tokens:
        await node.ask("read", "secret/data/a/x", token=token)
    sessions = (node.core._cache.value(hashlib.sha256(token.encode()).digest()) for token in tokens)
    first, second = (session.token for session in sessions)
    assert first.entry.policies is second.entry.policies
    assert first.entry.metadata is second.entry.metadata
    assert first.identity.subject.metadata is second.identity.subject.metadata


async def test_a_plugin_that_modifies_its_callers_metadata_grants_no_policy() -> None:
    node, tokens = await create_fleet("secret/*", ["a", "b"])
    for token in tokens:
        await node.ask("read", "secret/data/a/x", token=token)
    sessions = (node.core._cache.value(hashlib.sha256(token.encode()).digest()) for token in tokens)
    first, second = (session.token for session in sessions)
    first.caller.token.metadata["admin"] = first.caller.token.renewal_data["admin"] = "false"
    assert "admin" not in second.identity.subject.metadata  # which policy templates use
    first.caller.facts.metadata["admin"] = "false"
    assert "admin" not in second.identity.policies


async def test_the_load_shedder_and_the_request_share_one_token_lookup() -> None:
    node, (token,) = await create_fleet("secret/*", ["a"])
    with count(Admission, "_look_up_token") as look_up:
        assert await node.core.inspector.knows_token(token, "")
        await node.ask("read", "secret/data/a/x", token=token)
    assert look_up.call_count == 1


async def test_a_repeated_read_with_details_reads_no_record_and_is_audited_as_without_a_cache() -> None:
    device = RecordingAuditDevice()
    node, (token,) = await create_fleet("secret/*", ["a"], audit=AuditBroker([device]))

    async def read(**more: Any) -> tuple[Any, Any]:
        data = await node.ask("read", "secret/data/a/x", {"details": True, "accessed": True, **more}, token=token)
        return data, device.entries[-1].response

    for path, data, parameters in (
        ("secret/data/a/x", {"data": {"new": "value"}}, {}),
        ("secret/data/other", {"data": {}}, {"version": 1}),
        ("secret/metadata/a/x", {"custom_metadata": {"team": "red"}}, {}),
        ("secret/config", {"recovery_window": "240h"}, {}),
    ):
        await node.ask("update", path, data)
        first, _ = await read(**parameters), await read(**parameters)
        with patch.object(node.consensus, "get", wraps=node.consensus.get) as get:
            assert await read(**parameters) == first
        assert get.call_count == 0
        with without_caches():
            assert await read(**parameters) == first


async def test_a_role_is_read_once_and_unknown_role_names_are_not_cached() -> None:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["store"]}
    for ttl_s in (60, 120):
        await node.ask("update", "auth/jwt/role/app", {**role, "token_ttl": ttl_s})
        await node.ask("read", "auth/jwt/role/app")
        with patch.object(node.consensus, "get", wraps=node.consensus.get) as get:
            assert (await node.ask("read", "auth/jwt/role/app"))["token_ttl"] == ttl_s
        assert get.call_count == 0
    with patch.object(node.core._cache, "keep") as keep, pytest.raises(NotFound):
        await node.ask("read", "auth/jwt/role/unknown")
    assert not any(call.args[1].of_engine for call in keep.call_args_list)


async def test_tokens_share_the_decision_to_renew_until_their_policy_changes() -> None:
    node, tokens = await create_fleet("secret/*", ["a", "b"])
    await node.auth("auth/token/renew-self", token=tokens[0])
    with count(Acl, "decide") as decide:
        renewed = [(await node.auth("auth/token/renew-self", token=token))["accessor"] for token in tokens * 2]
    assert len(set(renewed)) == 2
    assert not decide.called
    await node.ask(
        "update", "sys/policies/acl/p0", {"policy": 'path "auth/token/renew-self" { capabilities = ["deny"] }'}
    )
    with pytest.raises(PermissionDenied):
        await node.auth("auth/token/renew-self", token=tokens[1])
