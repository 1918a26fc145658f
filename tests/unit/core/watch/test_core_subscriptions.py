"""A subscriber gets every event that it may see and has selected, or learns that some may be missing."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any
from unittest import mock

import pytest
from support.node.subscriptions import SUBSCRIBE, EventNode, Interrupted, event_node, grant, next_event

from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.core.watch import Watch, publisher
from holdfast.core.watch.subscription import PATTERNS_MAX
from holdfast.core.watch.watch import WAITING_MAX
from holdfast.engines.pki import PkiEngine
from holdfast.gateways.common.accounts import CallAccount, new_budget
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NoLeader,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
)

VALUE = {"data": {"password": "hunter2"}}
KV = {"type": "kv", "options": {"version": "2"}}


async def put(node: EventNode, *paths: str, **more: Any) -> None:
    for path in paths:
        await node.write(path, VALUE, **more)


async def add_namespaces(node: EventNode, *paths: str) -> None:
    for path in paths:
        parent, _, name = path.rpartition("/")
        await node.write(f"{parent}/sys/namespaces/{name}".lstrip("/"))
        await node.write(f"{path}/sys/mounts/secret", KV)


@pytest.mark.parametrize(
    ("operation", "path", "data", "expected"),
    [
        ("update", "data/a", VALUE, ["data-write data/a"]),
        ("patch", "data/a", VALUE, ["data-patch data/a"]),
        ("delete", "data/a", {}, ["delete delete/a [2]", "data-delete data/a"]),
        ("update", "delete/a", {"versions": [1]}, ["delete delete/a [1]"]),
        ("update", "destroy/a", {"versions": [1]}, ["destroy destroy/a [1]"]),
        ("update", "destroy/a", {"versions": [2, 1]}, ["destroy destroy/a [1,2]", "data-delete data/a"]),
        ("update", "metadata/a", {"max_versions": 5}, ["metadata-write metadata/a"]),
        ("update", "metadata/b", {"max_versions": 5}, ["metadata-write metadata/b"]),
        (
            "patch",
            "metadata/a",
            {"custom_metadata": {"a": "b"}},
            ["metadata-write metadata/a", "metadata-write data/a"],
        ),
        ("delete", "metadata/a", {}, ["destroy destroy/a [1,2]", "data-delete data/a", "metadata-delete metadata/a"]),
        ("update", "config", {"max_versions": 3}, ["config-write config"]),
        ("read", "data/a", {"details": True, "accessed": True}, []),
    ],
)
async def test_each_change_has_vaults_events(operation: str, path: str, data: Any, expected: list[str]) -> None:
    async with event_node() as node:
        await put(node, "secret/data/a", "secret/data/a")
        async with node.subscribe() as watch:
            await node.ask(operation, f"secret/{path}", data)
            events = await node.events(watch)
    lines = [
        " ".join(
            [event.operation, event.path.removeprefix("secret/"), *(v for v in event.details.values() if "[" in v)]
        )
        for event in events
    ]
    assert lines == expected
    assert len({event.id for event in events}) == len(events)


async def test_unversioned_secret_has_write_and_delete_events() -> None:
    async with event_node() as node:
        await node.write("sys/mounts/own", {"type": "kv", "options": {"version": "1"}, "local": True})
        async with node.subscribe() as watch:
            await put(node, "own/a/b")
            await node.ask("delete", "own/a/b")
            events = [(event.type, event.path, event.data_path) for event in await node.events(watch)]
    assert events == [("kv-v1/write", "own/a/b", "own/a/b"), ("kv-v1/delete", "own/a/b", "")]


async def test_concurrent_writes_are_reported_one_by_one_in_order() -> None:
    async with event_node() as node, node.subscribe("*write") as watch:
        await asyncio.gather(*(put(node, "secret/data/a") for _ in range(8)))
        assert [int(event.details["current_version"]) for event in await node.events(watch)] == [*range(1, 9)]


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (grant("secret/data/a"), "a"),
        (grant("secret/+/b*"), "b b/c"),
        (grant("secret/*") + grant("secret/data/b/*", capabilities='"deny"'), "a b"),
        (grant("secret/*") + grant("secret/data/a", capabilities='"read", "list"'), "b b/c"),
        (grant("secret/*", capabilities='"read", "subscribe"'), ""),
        (grant("secret/*", capabilities='"read", "list"'), ""),
        ('path "secret/*" { capabilities = ["list", "subscribe"] }', ""),
        (grant("secret/*", '["kv-v1/*", "kv-v2/data-delete"]'), ""),
        (grant("secret/*", '["kv-v1/*"]') + grant("secret/*", '["kv-v2/data-*"]'), "a b b/c"),
        (grant("secret/*", '"*"'), "a b b/c"),
        (grant("secret/*", "5"), ""),
        (grant("secret/*", more='bound_cidrs = ["10.0.0.0/8"]'), "a b b/c"),
        (grant("secret/*", more='bound_cidrs = ["192.0.2.0/24"]'), ""),
        (grant("secret/*", more='mfa_methods = ["phone"]'), ""),
        ("".join(grant(f"other/{n}") for n in range(PATTERNS_MAX)) + grant("secret/data/b"), "b"),
    ],
    ids=lambda value: value[-60:],
)
async def test_event_needs_list_subscribe_and_its_type_on_its_path(rules: str, expected: str) -> None:
    async with event_node() as node:
        token = await node.subscriber(rules)
        async with node.subscribe(token=token, remote_address="10.0.0.1:1") as watch:
            await put(node, "secret/data/a", "secret/data/b", "secret/data/b/c")
            assert await node.paths(watch) == [f"secret/data/{name}" for name in expected.split()]


@pytest.mark.parametrize(("entry", "prefix"), [("secret/metadata/", "secret/data/"), ("plain/", "plain/")])
async def test_list_filter_hides_events(entry: str, prefix: str) -> None:
    filtered = grant(f"{prefix}*", more='list_scan_response_keys_filter_path = "allowed/{{ .path }}{{ .key }}"')
    async with event_node() as node:
        token = await node.subscriber(filtered + grant(f"allowed/{entry}b/c", capabilities='"read"'))
        async with node.subscribe(token=token) as watch:
            await put(node, f"{prefix}a", f"{prefix}b", f"{prefix}b/c")
            assert await node.paths(watch) == [f"{prefix}b/c"]


@pytest.mark.parametrize("namespace", ["", "team/"])
async def test_list_filter_hides_every_type_of_event_for_the_names_that_its_list_hides(namespace: str) -> None:
    more = 'list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}"'
    rules = grant(f"{namespace}secret/*", more=more)
    rules += grant(f"{namespace}secret/metadata/f/shown", capabilities='"read", "list", "subscribe"')
    async with event_node() as node:
        await add_namespaces(node, "team")
        token = await node.subscriber(rules)
        async with node.subscribe(data={"namespaces": "*"}, token=token) as watch:
            await put(node, f"{namespace}secret/data/f/hidden", f"{namespace}secret/data/f/shown")
            assert (await node.ask("list", f"{namespace}secret/metadata/f/", token=token))["keys"] == ["shown"]
            for name in ("f/hidden", "f/shown"):
                for route in ("delete", "undelete", "destroy"):
                    await node.write(f"{namespace}secret/{route}/{name}", {"versions": [1]})
                await node.ask("delete", f"{namespace}secret/metadata/{name}")
            paths = set(await node.paths(watch))
    routes = "data", "delete", "undelete", "destroy", "metadata"
    assert paths == {f"{namespace}secret/{route}/f/shown" for route in routes}


async def test_templated_rule_grants_only_the_callers_events() -> None:
    async with event_node() as node:
        await node.subscriber(grant("secret/data/{{identity.entity.id}}/*"))
        await node.write("sys/auth/userpass", {"type": "userpass"})
        await node.write("auth/userpass/users/ann", {"password": "password", "token_policies": ["subscriber"]})
        auth = await node.auth("auth/userpass/login/ann", {"password": "password"}, token="")
        own = f"secret/data/{auth['entity_id']}/a"
        async with node.subscribe(token=auth["client_token"]) as watch:
            await put(node, "secret/data/other/a", own)
            assert await node.paths(watch) == [own]


async def test_queued_event_is_authorized_when_it_is_sent() -> None:
    async with event_node() as node:
        token = await node.subscriber(grant("secret/*"))
        async with node.subscribe(token=token) as watch, node.subscribe() as witness:
            await put(node, "secret/data/a", "secret/data/b")
            assert [(await next_event(witness)).path for _ in "ab"] == ["secret/data/a", "secret/data/b"]
            await node.subscriber(grant("secret/*"), grant("secret/data/a", capabilities='"deny"'))
            assert await node.paths(watch) == ["secret/data/b"]


@pytest.mark.parametrize("ruled", ["secret/a", "secret/data/a"])
async def test_network_rule_hides_events(ruled: str) -> None:
    async with event_node() as node, node.subscribe(remote_address="10.0.0.1:1") as watch:
        allowed = {"remote_address": "192.0.2.1:1"}
        rule = {"path": ruled, "cidrs": "192.0.2.0/24", "mode": "enforced"}
        await node.write("sys/network-rules/rule/r", rule, **allowed)
        await put(node, "secret/data/a", "secret/data/b", **allowed)
        assert await node.paths(watch) == ["secret/data/b"]


@pytest.mark.parametrize(
    ("namespace", "globs", "expected"),
    [
        ("", [], [""]),
        ("", ["*"], ["", "a/", "a/b/", "ab/"]),
        ("", ["a"], ["", "a/"]),
        ("", ["/a/*", "ab/"], ["", "a/b/", "ab/"]),
        ("a", ["*"], ["a/", "a/b/"]),
        ("a", ["../ab", "a"], ["a/"]),
    ],
)
async def test_namespace_patterns_add_descendants(namespace: str, globs: list[str], expected: list[str]) -> None:
    async with event_node() as node:
        await add_namespaces(node, "a", "a/b", "ab")
        async with node.subscribe(data={"namespaces": globs}, namespace=namespace) as watch:
            await put(node, *(f"{prefix}secret/data/x" for prefix in ("", "a/", "a/b/", "ab/")))
            await put(node, "secret/data/last", namespace=namespace)
            seen = []
            while (event := await next_event(watch)).path != "secret/data/last":
                seen.append(event.namespace)
    assert seen == expected


async def test_rules_are_relative_to_the_tokens_namespace() -> None:
    async with event_node() as node:
        await add_namespaces(node, "a", "a/b")
        await node.write("a/sys/policies/acl/p", {"policy": SUBSCRIBE + grant("b/secret/data/x") + grant("secret/+/y")})
        token = await node.token_by("a/auth/token/create", {"policies": ["p"]})
        async with node.subscribe(data={"namespaces": "*"}, namespace="a", token=token) as watch:
            await put(node, "secret/data/y", "a/secret/data/x", "a/b/secret/data/y")
            await put(node, "a/b/secret/data/x", "a/secret/data/y")
            events = [await next_event(watch), await next_event(watch)]
    assert [event.namespace + event.path for event in events] == ["a/b/secret/data/x", "a/secret/data/y"]


async def test_filter_selects_events() -> None:
    text = 'data_path == secret/data/b or not source_plugin_mount == "secret/"'
    async with event_node() as node, node.subscribe(data={"filter": text}) as watch:
        await put(node, "secret/data/a", "secret/data/b")
        assert await node.paths(watch) == ["secret/data/b"]


@pytest.mark.parametrize(
    ("event_type", "data", "reason"),
    [
        ("transit/*", {}, "no event has this type"),
        ("*rotate", {}, "no event has this type"),
        ("kv*", {"json": False}, "json=true"),
        ("kv*", {"filter": "data_path matches a.*"}, "the operators are"),
        ("kv*", {"filter": "colour == red"}, "one of the fields"),
        ("kv*", {"namespaces": "*" * 300}, "256 characters"),
    ],
)
async def test_unsupported_subscription_is_rejected(event_type: str, data: dict[str, Any], reason: str) -> None:
    async with event_node() as node:
        with pytest.raises(InvalidArgument, match=reason):
            await node.subscribe(event_type, data).__aenter__()
        assert not len(node.watches)


async def test_subscription_needs_read_on_its_route_and_is_audited() -> None:
    async with event_node() as node:
        device = node.audit
        token = await node.create_token(grant("secret/*"), 'path "sys/events/subscribe/kv-v1/*" { policy = "read" }')
        device.entries.clear()
        with pytest.raises(PermissionDenied):
            await node.subscribe(token=token).__aenter__()
        with pytest.raises(Unauthenticated):
            await node.subscribe(token="").__aenter__()
        async with node.subscribe("kv-v1/*", token=token):
            responses = [entry for entry in device.entries if entry.type == "response"]
    assert [(entry.path.removeprefix("sys/events/subscribe/"), bool(entry.error)) for entry in responses] == [
        ("kv*", True),
        ("kv*", True),
        ("kv-v1/*", False),
    ]


async def test_plain_read_explains_that_it_needs_a_websocket() -> None:
    async with event_node() as node:
        with pytest.raises(FailedPrecondition, match="WebSocket"):
            await node.ask("read", "sys/events/subscribe/kv*", {"json": True})


async def test_stream_survives_a_renewal_and_ends_with_its_token() -> None:
    async with event_node() as node:
        revoked, expiring = [await node.subscriber(grant("secret/*"), ttl="1h") for _ in range(2)]
        async with node.subscribe(token=revoked) as first, node.subscribe(token=expiring) as second:
            await node.write("auth/token/renew-self", token=revoked)
            await put(node, "secret/data/a")
            assert await node.paths(first) == ["secret/data/a"]
            await node.write("auth/token/revoke", {"token": revoked})
            with pytest.raises(Unauthenticated):
                await node.events(first)
            node.time += 3601
            with pytest.raises(Unauthenticated):
                await next_event(second)


@pytest.mark.parametrize(
    ("operation", "path", "data", "affected"),
    [
        ("delete", "sys/mounts/old", {}, "old"),
        ("update", "sys/mounts/old/tune", {"options": {"version": "2"}}, "old"),
        ("update", "sys/remount", {"from": "old", "to": "new"}, "old new"),
        ("delete", "team/sys/mounts/secret", {}, "team/secret"),
        ("delete", "sys/namespaces/team", {}, "team/secret"),
        ("update", "sys/namespaces/api-lock/lock/team", {}, "team/secret"),
        ("update", "sys/mounts/old/tune", {"description": "other"}, ""),
        ("update", "sys/mounts/new", KV, ""),
        ("update", "sys/namespaces/unrelated", {}, ""),
    ],
)
async def test_change_of_a_whole_mount_interrupts_its_subscribers(
    operation: str, path: str, data: dict[str, Any], affected: str
) -> None:
    async with event_node() as node, AsyncExitStack() as stack:
        await node.write("sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
        await add_namespaces(node, "team")
        watches = {}
        for number, mount in enumerate(("old", "new", "team/secret")):
            token = await node.subscriber(grant(f"{mount}/*"), name=f"policy-{number}")
            watches[mount] = await stack.enter_async_context(node.subscribe(data={"namespaces": "*"}, token=token))
        await node.ask(operation, path, data)
        interrupted = []
        for mount, watch in watches.items():
            try:
                await node.events(watch)
            except Interrupted:
                interrupted.append(mount)
    assert interrupted == affected.split()


async def test_other_engines_concern_only_the_streams_that_name_them() -> None:
    async with (
        event_node(engines=[PkiEngine()]) as node,
        node.subscribe("*") as all_types,
        node.subscribe("pki*") as pki,
    ):
        await node.write("sys/mounts/pki", {"type": "pki"})
        await node.write("pki/managed/certificates/web", {"issuer": "self", "subject": "CN=web", "key_type": "ec"})
        event = await next_event(pki)
        assert (event.type, event.data_path) == ("pki/renew", "pki/managed/certificates/web")
        await node.ask("delete", "sys/mounts/pki")
        with pytest.raises(Interrupted):
            await next_event(pki)
        assert await node.events(all_types) == []


async def test_new_rule_interrupts_the_stream_because_its_earlier_events_were_not_queued() -> None:
    async with event_node() as node:
        token = await node.subscriber()
        async with node.subscribe(token=token) as watch:
            await node.subscriber(grant("secret/*"))
            with pytest.raises(Interrupted):
                await next_event(watch)


async def test_slow_reader_is_interrupted_before_any_later_event() -> None:
    async with event_node() as node, node.subscribe() as slow, node.subscribe() as fast:
        for number in range(WAITING_MAX + 1):
            await node.write("marker/a", {"a": number})
            assert (await next_event(fast)).path == "marker/a"
        with pytest.raises(Interrupted):
            await next_event(slow)


async def test_waiting_events_are_taken_together_and_stay_in_the_budget_meanwhile() -> None:
    async with event_node() as node:
        budget = new_budget(Usage.private())
        budget.find_tenant = node.core.inspector.tenant
        token = await node.subscriber(grant("secret/*"), grant("secret/data/last", capabilities='"deny"'))
        with CallAccount(budget, {}):
            async with node.subscribe(token=token) as watch, node.subscribe() as witness:
                await watch.next_batch()
                await put(node, *(f"secret/data/{name}" for name in (*range(40), "last")))
                while (await next_event(witness)).path != "secret/data/last":
                    pass
                batch = await watch.next_batch()
                assert [message.what.path for message in batch] == [f"secret/data/{n}" for n in range(40)]
                held = budget.total.held.total
                await put(node, "secret/data/a")
                assert len(await watch.next_batch()) == 1
                assert held - budget.total.held.total > 40 * 1024


async def test_backlog_of_writes_interrupts_all_subscribers() -> None:
    async with event_node() as node, node.subscribe() as watch:
        with mock.patch.object(publisher, "PENDING_BYTES_MAX", 1000):
            await node.write("marker/a", {"a": "x" * 1000})
        with pytest.raises(Interrupted):
            await next_event(watch)


async def test_restore_interrupts_and_seal_ends_the_stream() -> None:
    async with event_node() as node, node.subscribe() as first:
        node.watches.disturbed()
        with pytest.raises(Interrupted):
            await next_event(first)
        async with node.subscribe() as second:
            node.sealed = True
            node.watches.disturbed()
            with pytest.raises(Sealed):
                await next_event(second)


async def test_lost_quorum_interrupts_the_stream() -> None:
    async with event_node() as node, node.subscribe() as watch:
        node.consensus.read_barrier = mock.AsyncMock(side_effect=NoLeader("no leader"))
        with pytest.raises(Interrupted):
            await next_event(watch)


async def test_record_that_cannot_be_decrypted_any_more_interrupts_the_stream() -> None:
    async with event_node() as node:
        await put(node, "marker/a")
        key = next(put.key for put in node.consensus.proposed[-1].puts)
        async with node.subscribe() as watch:
            value = node.consensus.records[key].value
            earlier = node.consensus._stored(key)[:8] + value[:-1] + bytes([value[-1] ^ 1])
            node.consensus.on_transitions([publisher.Transition(key, earlier, node.consensus._stored(key))])
            with pytest.raises(Interrupted):
                await next_event(watch)


async def test_subscribers_share_the_limit_of_watches_fairly() -> None:
    async with event_node(watches_max=3) as node, AsyncExitStack() as stack:
        budget = new_budget(Usage.private())
        budget.find_tenant = node.core.inspector.tenant

        async def subscribe(token: str) -> Watch:
            stack.enter_context(CallAccount(budget, {}))
            return await stack.enter_async_context(node.subscribe(token=token))

        heavy = await node.subscriber(name="heavy")
        watches = [await subscribe(heavy) for _ in range(3)]
        assert budget.total.held.total > 3 * 32 * 1024
        with pytest.raises(Overloaded):
            await subscribe(heavy)
        light = await subscribe(await node.subscriber(name="light"))
        assert await node.events(light) == []
        with pytest.raises(Overloaded):
            await next_event(watches[-1])


async def test_event_is_checked_only_for_subscribers_whose_rules_match() -> None:
    async with event_node() as node, AsyncExitStack() as stack:
        watches = []
        for number in range(40):
            token = await node.subscriber(grant(f"secret/+/app-{number}/*"), name=f"app-{number}")
            watches.append(await stack.enter_async_context(node.subscribe("kv-v2/*", token=token)))
        with mock.patch.object(EventGuard, "_decide", autospec=True, side_effect=EventGuard._decide) as decide:
            await put(node, "secret/data/app-7/a", *(f"secret/data/app-{number}/b" for number in range(40)))
            names = [(await next_event(watch)).path[-1] for watch in watches]
        assert names == ["a" if number == 7 else "b" for number in range(40)]
        assert decide.call_count == 40
