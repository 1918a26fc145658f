"""`write`, `read` and `attention` say when the owner would get nothing that a filter selects."""

import itertools
import random
from unittest import mock

import pytest
from support.manual.logins import ADMINISTRATOR, TEAM
from support.manual.pages import find_permissions
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import (
    ATTENTION,
    MANAGE,
    SUBSCRIPTIONS,
    URL,
    Inbox,
    ask,
    create_user,
    notified,
    put,
    run_notified,
)
from support.virtual.simulated_sites import Site

from holdfast.core.notifications.event_paths import EVENT_PATHS
from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.server.assembly.events import DESCRIBERS

APP = f"{SUBSCRIPTIONS}/app"
BASE = MANAGE + SUBSCRIBE
READER = 'path "secret/data/*" { capabilities = ["read"] }\n'
SHOP_DATA = {"types": ["kv-v2/data-*"], "paths": ["secret/shop/*"]}


async def list_warnings(owner: Site, **filters: list[str]) -> list[str]:
    """Return the warnings of a write, without that on the token's lifetime."""
    settings = {"url": URL, "types": ["*"], "paths": ["*"]} | filters
    return list((await owner.cluster.request("update", APP, settings, token=owner.token)).warnings[1:])


def test_every_event_type_has_its_paths() -> None:
    engines = {event_type: describer.engine for describer in DESCRIBERS for event_type in describer.event_types}
    assert {event_type: paths.engine for event_type, paths in EVENT_PATHS.items()} == engines


@notified()
async def test_rule_that_hides_the_changes_is_named_until_it_is_repaired(inbox: Inbox, site: Site) -> None:
    owner = await create_user(site, "shop", READER + BASE + grant("secret/*"))
    (warning,) = await list_warnings(owner, **SHOP_DATA)
    assert 'the path filter "secret/shop/*"' in warning
    assert '"secret/data/*" in line 1 of the policy "shop"' in warning
    assert (await ask(site, "read", APP))["warnings"] == [warning]
    await inbox.take()
    (item,) = (await ask(site, "read", "sys/attention"))["items"]
    assert (item["path"], item["detail"]) == (APP, warning)
    await site.write("sys/policies/acl/shop", policy=READER + BASE + grant("secret/data/*"))
    assert (await ask(site, "read", APP))["warnings"] == []
    assert await inbox.take() == ["app gap access"]
    assert (await ask(site, "read", "sys/attention"))["items"] == []


@notified()
async def test_each_cause_has_its_warning(inbox: Inbox, site: Site) -> None:
    everything = BASE + ATTENTION + grant("*")
    cases = [
        (everything + READER, {"paths": ["secret/shop/*"]}, "gets no kv-v2/data-write"),
        (everything, {"paths": ["secret/+/shop/*"]}, "no wildcard in a filter"),
        (everything, {"paths": ["secret/shop/*", "secrets/shop/*"]}, '"secrets/shop/*" matches nothing'),
        (everything, {"paths": ["secret/metadata/*"], "types": ["kv-v2/data-write"]}, "add a type such as kv-v2/meta"),
        (everything, {"paths": ["secret/*"], "types": ["kv-v2/*", "pki/*"]}, '"pki/*" selects: no path filter'),
        (everything + 'path "secret/data/shop/*" { capabilities = ["deny"] }', SHOP_DATA, "denies all access"),
        (BASE + grant("secret/*", '["kv-v2/destroy"]'), SHOP_DATA, "Add kv-v2/data-write to its subscribe_event_types"),
        (BASE + grant("secret/*", more='bound_cidrs = ["10.0.0.0/8"]'), SHOP_DATA, "bound_cidrs"),
        (BASE + grant("secret/data/other/*"), SHOP_DATA, "none of its rules matches"),
        (BASE + grant("secret/*"), {"types": ["kv*", "attention/*"]}, "read on sys/attention"),
    ]
    for policy, filters, expected in cases:
        (warning,) = await list_warnings(await create_user(site, "owner", policy), **filters)
        assert expected in warning


@notified()
async def test_warning_reveals_no_path_but_the_filters(inbox: Inbox, site: Site) -> None:
    owner = await create_user(site, "owner", BASE + grant("secret/data/merger/*", '["kv-v2/destroy"]'))
    for paths in (["*"], ["secret/*"]):
        (warning,) = await list_warnings(owner, paths=paths, types=["kv-v2/data-write"])
        assert 'of the policy "owner"' in warning
        assert "merger" not in warning
    without_mount = await list_warnings(owner, paths=["hidden/*"])
    await site.write("sys/mounts/hidden", type="kv")
    assert await list_warnings(owner, paths=["hidden/*"]) == without_mount


@notified()
async def test_filter_may_name_a_child_namespace(inbox: Inbox, site: Site) -> None:
    await site.write("sys/namespaces/team")
    await site.write("team/sys/mounts/old", type="kv", options={"version": "1"})
    owner = await create_user(site, "owner", BASE + grant("team/*") + 'path "team/old/b*" { capabilities = ["read"] }')
    assert await list_warnings(owner, paths=["team/old/a*"]) == []
    (warning,) = await list_warnings(owner, paths=["team/old/bank/*"])
    assert '"team/old/b*"' in warning


@pytest.mark.parametrize(
    "policies",
    [ADMINISTRATOR, TEAM | {"notifications": find_permissions("operations/notifications")}],
    ids=["administrator", "team"],
)
def test_manuals_examples_get_no_warning(policies: dict[str, str]) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        owner = await create_user(site, "owner", MANAGE + "\n".join(policies.values()))
        for filters in (SHOP_DATA, {"types": ["attention/*"]}, {"paths": ["secret/shop/*"]}, {}):
            assert await list_warnings(owner, **filters) == []

    run_notified(test)


@pytest.mark.parametrize("cases", [25, pytest.param(400, marks=pytest.mark.exhaustive)])
def test_generated_filter_gets_a_warning_exactly_if_no_write_is_sent(cases: int) -> None:
    """The names include an example of everything that the generated filters and patterns can have in common."""
    rng = random.Random(cases)
    names = ["/".join(parts) for length in (1, 2) for parts in itertools.product(("a", "b", "c", "ac"), repeat=length)]
    names += [f"{first}/{second}/{third}" for first, second, third in itertools.product(("a", "c", "ac"), "bc", "bc")]
    globs = ["*", "*/b", "secret/*", "secret/a", "secret/a/*", "secret/a*", "secret/data/a/b", "secret/*/b", "other/*"]
    starts = ["secret/data/", "secret/+/", "+/data/"]
    patterns = ["secret/*", *(start + end for start in starts for end in ("*", "a", "a/*", "a*", "+", "+/b", "a/+"))]

    async def test(inbox: Inbox, site: Site) -> None:
        subscriptions = {}
        for number in range(cases):
            rules = [grant(pattern) for pattern in rng.sample(patterns, 2)]
            rules += [f'path "{pattern}" {{ capabilities = ["read"] }}\n' for pattern in rng.sample(patterns, 3)]
            owner = await create_user(site, f"s{number}", BASE + "".join(rules))
            settings = {"url": URL, "types": ["kv-v2/data-write"], "paths": [rng.choice(globs)]}
            await owner.write(f"{SUBSCRIPTIONS}/s{number}", **settings)
            subscriptions[f"s{number}"] = settings["paths"], rules
            if len(subscriptions) == 25:
                await put(site, *names)
                receivers = {message.split()[0] for message in await inbox.take()}
                for name, case in subscriptions.items():
                    warnings = (await ask(site, "read", f"{SUBSCRIPTIONS}/{name}"))["warnings"]
                    assert bool(warnings) != (name in receivers), (warnings, case)
                    await ask(site, "delete", f"{SUBSCRIPTIONS}/{name}")
                subscriptions.clear()

    run_notified(test)


@pytest.mark.parametrize("name", ["config", "config/app", "configs/app"])
def test_secret_may_be_named_like_the_mounts_configuration(name: str) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        owner = await create_user(site, "owner", BASE + grant("secret/*"))
        assert await list_warnings(owner, paths=[f"secret/{name}"], types=["kv-v2/data-*"]) == []
        await put(site, name)
        assert await inbox.take() == [f"app kv-v2/data-write secret/data/{name}"]
        await site.write("sys/policies/acl/owner", policy=BASE + grant("secret/*") + READER)
        assert await inbox.take() == ["app gap access"]

    run_notified(test)


@notified()
async def test_list_filter_that_hides_only_some_names_causes_no_warning(inbox: Inbox, site: Site) -> None:
    readable = r'list_scan_response_keys_filter_path = "{{ .path | replace \"/metadata/\" \"/data/\" }}{{ .key }}"'
    policy = BASE + grant("secret/metadata/*", more=readable) + 'path "secret/data/db" { capabilities = ["read"] }'
    owner = await create_user(site, "owner", policy)
    (warning,) = await list_warnings(owner, paths=["secret/hidden"], types=["kv-v2/metadata-delete"])
    assert "list filter" in warning
    assert await list_warnings(owner, paths=["secret/*"], types=["kv-v2/metadata-delete"]) == []
    await put(site, "db", "hidden")
    for name in ("db", "hidden"):
        await ask(site, "delete", f"secret/metadata/{name}")
    assert await inbox.take() == ["app kv-v2/metadata-delete secret/metadata/db"]


@notified()
async def test_mounts_without_a_grant_cost_one_example(inbox: Inbox, site: Site) -> None:
    for number in range(10):
        await site.write(f"sys/mounts/m{number}", type="kv", options={"version": "2"})
    owner = await create_user(site, "owner", BASE + grant("*", '["kv-v1/write"]'))
    await list_warnings(owner, types=["kv-v2/data-write"])
    await inbox.take()
    with mock.patch.object(EventGuard, "allows", autospec=True, side_effect=EventGuard.allows) as allows:
        (warning,) = (await ask(site, "read", APP))["warnings"]
    assert "subscribe_event_types" in warning
    assert len({call.args[1].mount_path for call in allows.call_args_list}) == 1


@notified()
async def test_only_the_write_mentions_a_mounts_unnamed_type(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    owner = await create_user(site, "owner", BASE + ATTENTION + grant("*"))
    (warning,) = await list_warnings(owner, paths=["pki/*"])
    assert 'add a type such as "pki/*"' in warning
    assert (await ask(site, "read", APP))["warnings"] == []
    await inbox.take()
    assert (await ask(site, "read", "sys/attention"))["items"] == []
    for filters in ({"paths": ["pki/*"], "types": ["attention/*"]}, {"paths": ["pki/issuer/*"]}, {"paths": ["*"]}):
        assert await list_warnings(owner, **filters) == []
