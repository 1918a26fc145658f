"""Restrictions that second routes, subrequests, lists and other spellings must not bypass, and their audit entries."""

import json
from itertools import pairwise, product
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.pki import pki

from holdfast.cluster.raft.consensus import Conflicted, Outcome
from holdfast.core.audit import AuditBroker
from holdfast.core.identity.records import FORMER_NAMES_MAX
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.network.guard import rules_path
from holdfast.core.network.rules import NetworkRule, NetworkRules
from holdfast.engines.kv import KvEngine
from holdfast.engines.kv.listing import detailed
from holdfast.engines.kv.records import decode_secret
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import InvalidArgument, NotFound, NotLeader, PermissionDenied, Unauthenticated
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction

ALL = "create read update patch delete list"
INSIDE, OUTSIDE = {"remote_address": "192.0.2.1:1"}, {"remote_address": "10.0.0.1:1"}
JOSE = {"algorithm": "A256GCM", "value": "AAAA"}


class Log:
    """An audit device that retains the parsed lines."""

    name = "log"

    def __init__(self) -> None:
        self.lines: list[dict[str, Any]] = []

    async def record(self, entry: bytes) -> None:
        self.lines.append(json.loads(entry))

    def take(self) -> list[tuple[str, str, str]]:
        """Return and clear the type, path and error of each entry."""
        lines, self.lines = self.lines, []
        return [(line["type"], line["request"]["path"], line.get("error_code", "")) for line in lines]


async def start(log: Log | None = None) -> CoreNode:
    """Return a node with the transit key "k"."""
    node = await CoreNode(engines=[TransitEngine()], audit=AuditBroker([log or Log()])).bootstrap()
    await node.ask("update", "sys/mounts/transit")
    await node.ask("update", "transit/keys/k")
    return node


def rule(path: str, capabilities: str, more: str = "") -> str:
    return f'path "{path}" {{ capabilities = {json.dumps(capabilities.split())}\n{more} }}\n'


async def token(node: CoreNode, *rules: str, name: str = "app") -> str:
    await node.ask("update", f"sys/policies/acl/{name}", {"policy": "".join(rules)})
    return await node.token_by("auth/token/create", {"policies": [name]})


async def login(node: CoreNode, name: str, *rules: str) -> dict[str, Any]:
    """Return the login of a user whose entity has the given name."""
    if "userpass/" not in await node.ask("read", "sys/auth"):
        await node.ask("update", "sys/auth/userpass")
    await node.ask("update", f"sys/policies/acl/{name}", {"policy": "".join(rules)})
    await node.ask("update", f"auth/userpass/users/{name}", {"password": "password", "token_policies": [name]})
    auth = await node.auth(f"auth/userpass/login/{name}", {"password": "password"}, token="")
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"name": name})
    return auth


async def put(node: CoreNode, *paths: str, **more: Any) -> None:
    for path in paths:
        await node.ask("update", f"secret/data/{path}", {"data": {"a": "b"}, **more})


async def restrict(node: CoreNode, path: str, mode: str = "enforced") -> tuple[str, ...]:
    data = {"path": path, "cidrs": "192.0.2.0/24", "mode": mode}
    return (await node.core.handle(node.request("update", "sys/network-rules/rule/r", data))).warnings


def denial(principal: str, action: str = "GetSecretValue", element: str = "Principal") -> dict[str, str]:
    arn = principal if principal == "*" else f"arn:aws:iam::000000000000:{principal}"
    statement = {"Effect": "Deny", element: {"AWS": arn}, "Action": f"secretsmanager:{action}"}
    return {"policy": json.dumps({"Statement": statement})}


async def findings(node: CoreNode) -> list[tuple[str, bool]]:
    return [(one["path"], one["result"] == "fail") for one in (await node.ask("read", "sys/diagnostics"))["findings"]]


# --- lists


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ([rule("secret/metadata/", "list")], ["top"]),
        ([rule("secret/metadata/", "list"), rule("secret/data/open/*", "read")], ["top"]),
        ([rule("secret/*", ALL), rule("secret/metadata/closed/*", "deny")], ["open/a", "top"]),
        ([rule("secret/*", ALL), rule("secret/metadata/closed/", "deny")], ["open/a", "top"]),
        ([rule("secret/metadata/*", "list")], ["closed/plan/name", "open/a", "top"]),
    ],
)
async def test_recursive_list_shows_only_authorized_names(rules: list[str], expected: list[str]) -> None:
    node = await start()
    await put(node, "top", "open/a", "closed/plan/name")
    listed = await node.ask("list", "secret/metadata/", {"recursive": True}, token=await token(node, *rules))
    assert sorted(listed["keys"]) == expected


async def test_a_recursive_list_has_met_the_conditions_of_its_own_rule_in_every_folder() -> None:
    node = await start()
    await put(node, "a/b/c")
    app = await token(node, rule("secret/metadata/*", "list", 'min_wrapping_ttl = "1m"'))
    request = node.request("list", "secret/metadata/", {"recursive": True}, token=app, wrap_ttl_s=60)
    wrapped = (await node.core.handle(request)).wrap_info
    assert wrapped is not None
    assert (await node.ask("update", "sys/wrapping/unwrap", token=wrapped["token"]))["keys"] == ["a/b/c"]


async def test_a_detailed_list_reveals_no_hidden_name_in_its_cursor(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await start()
    monkeypatch.setattr(detailed, "SCANNED_MAX", 2)
    visible = [f"{folder}/open/{index}" for folder in "abc" for index in range(3)]
    await put(node, *visible, "b", *(f"{folder}/hidden/{index}" for folder in "abcde" for index in range(4)))
    app = await token(node, rule("secret/metadata/", "list"), rule("secret/data/+/open/*", "read"))
    names, after, pages = [], "", 0
    while after or not pages:
        data = {"recursive": True, "details": True, "filtered": True, "limit": 100, "after": after}
        page = await node.ask("list", "secret/metadata/", data, token=app)
        names, after, pages = names + page["keys"], page["next"], pages + 1
        assert "hidden" not in after
    assert sorted(names) == visible
    assert pages >= 5


# --- resource policies


@pytest.mark.parametrize(
    "principal",
    ["role/Builder", "role/service/builder", "role/*", "role/bui?d*", "user/team/Builder"],
)
async def test_a_resource_policy_matches_every_spelling_of_a_principal(principal: str) -> None:
    node = await start()
    await put(node, "a")
    builder = (await login(node, "builder", rule("secret/*", ALL)))["client_token"]
    await node.ask("update", "secret/resource-policy/a", denial("role/builders"))
    await node.ask("read", "secret/data/a", token=builder)
    await node.ask("update", "secret/resource-policy/a", denial(principal))
    with pytest.raises(PermissionDenied, match="resource policy"):
        await node.ask("read", "secret/data/a", token=builder)


async def merged_users(node: CoreNode) -> list[str]:
    """Merge "bob" into "bea" and then into "ann", and return the tokens that they had before."""
    logins = [await login(node, name, rule("secret/*", ALL)) for name in ("bob", "bea", "ann")]
    for source, target in pairwise(logins):
        merge = {"from_entity_ids": [source["entity_id"]], "to_entity_id": target["entity_id"], "force": True}
        await node.ask("update", "identity/entity/merge", merge)
    return [auth["client_token"] for auth in logins]


@pytest.mark.parametrize(
    ("principal", "element"),
    [("user/bob", "Principal"), ("user/team/Bea", "Principal"), ("user/b*", "Principal"), ("user/bob", "NotPrincipal")],
)
async def test_a_merge_neither_lifts_a_denial_nor_extends_an_exemption(principal: str, element: str) -> None:
    node = await start()
    await put(node, "denied", "other")
    await node.ask("update", "secret/resource-policy/denied", denial(principal, element=element))
    await node.ask("update", "secret/resource-policy/other", denial("user/carl"))
    for user in await merged_users(node):
        await node.ask("read", "secret/data/other", token=user)
        with pytest.raises(PermissionDenied, match="resource policy"):
            await node.ask("read", "secret/data/denied", token=user)


async def rename(node: CoreNode, auth: dict[str, Any], *names: str) -> None:
    for name in names:
        await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"name": name})


async def is_denied(node: CoreNode, auth: dict[str, Any], principal: str, element: str = "Principal") -> bool:
    await node.ask("update", "secret/resource-policy/a", denial(principal, element=element))
    try:
        await node.ask("read", "secret/data/a", token=auth["client_token"])
    except PermissionDenied as error:
        if "resource policy" not in str(error):
            raise
        return True
    return False


@pytest.mark.parametrize("steps", list(product(("rename", "merge"), repeat=3)), ids="-".join)
async def test_a_denial_follows_an_entity_through_renames_and_merges(steps: tuple[str, ...]) -> None:
    node = await start()
    await put(node, "a")
    user = current = await login(node, "name0", rule("secret/*", ALL))
    bystander = await login(node, "bystander", rule("secret/*", ALL))
    for number, step in enumerate(steps, 1):
        name = f"name{number}"
        if step == "merge":
            source, current = current, await login(node, name, rule("secret/*", ALL))
            merge = {"from_entity_ids": [source["entity_id"]], "to_entity_id": current["entity_id"], "force": True}
            await node.ask("update", "identity/entity/merge", merge)
        else:
            await rename(node, current, name)
        for earlier in range(number):
            assert await is_denied(node, current, f"user/team/NAME{earlier}")
            assert await is_denied(node, current, f"user/name{earlier}", "NotPrincipal")
        assert not await is_denied(node, current, f"user/{name}", "NotPrincipal")
    assert not await is_denied(node, bystander, "user/name0")
    assert await is_denied(node, user, "user/name0")


async def test_a_wildcard_or_a_role_does_not_match_a_former_name() -> None:
    node = await start()
    await put(node, "a")
    user = await login(node, "ann", rule("secret/*", ALL))
    await rename(node, user, "guest-ann", "staff-ann")
    assert await is_denied(node, user, "user/guest-ann")
    for principal in ("user/guest-*", "user/entity_*", "role/guest-ann"):
        assert not await is_denied(node, user, principal)


async def test_an_entity_can_be_renamed_past_the_limit_of_former_names() -> None:
    node = await start()
    await put(node, "a")
    user = await login(node, "ann", rule("secret/*", ALL))
    await rename(node, user, *(f"name{number}" for number in range(FORMER_NAMES_MAX - 1)), "ann", "bea", "cat")
    assert not await is_denied(node, user, "user/name0")
    for name in ("name1", "ann", "bea"):
        assert await is_denied(node, user, f"user/{name}")


async def test_wildcard_in_not_principal_grants_no_exemption() -> None:
    node = await start()
    await put(node, "a")
    app = await token(node, rule("secret/*", ALL))
    await node.ask("update", "secret/resource-policy/a", denial("role/service/App", element="NotPrincipal"))
    await node.ask("read", "secret/data/a", token=app)
    await node.ask("update", "secret/resource-policy/a", denial("role/*", element="NotPrincipal"))
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/a", token=app)


async def test_a_stored_denial_of_an_unsupported_principal_fails_closed_and_is_reported() -> None:
    node = await start()
    await put(node, "a/b")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "secret/resource-policy/a/b", denial("group/interns"))
    await node.ask("update", "secret/resource-policy/a/b", denial("role/other"))
    assert await findings(node) == []
    txn = Transaction(node.consensus, node.barrier)
    view = txn.view((await mount_table(txn, ROOT)).mounts["secret/"].records(ROOT))
    secret = decode_secret(await view.get("meta/a/b"))
    assert secret is not None
    view.put(f"policy/{secret.id}", denial("group/interns")["policy"].encode())
    await node.consensus.propose(txn.batch(), timeout_s=1)
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/a/b", token=await token(node, rule("secret/*", ALL)))
    assert await findings(node) == [("secret/resource-policy/a/b", True)]


# --- parameters


async def test_settings_in_a_data_write_are_checked_as_parameters_of_metadata() -> None:
    node = await start()
    await put(node, "a")
    limits = 'denied_parameters = {"max_versions" = [], "custom_metadata" = []}\n'
    limits += 'allowed_parameters = {"delete_version_after" = ["1h"], "*" = []}'
    app = await token(node, rule("secret/data/a", "update"), rule("secret/metadata/a", "update patch", limits))
    await node.ask("update", "secret/data/a", {"data": {}, "settings": {"delete_version_after": "1h"}}, token=app)
    for operation, path, data in (
        ("update", "data", {"data": {}, "settings": {"max_versions": 1}}),
        ("update", "data", {"data": {}, "settings": {"delete_version_after": "1s"}}),
        ("update", "data", {"data": {}, "tags": {"a": "b"}}),
        ("patch", "metadata", {"tags": {"a": "b"}}),
    ):
        with pytest.raises(PermissionDenied):
            await node.ask(operation, f"secret/{path}/a", data, token=app)


@pytest.mark.parametrize("details", [False, True])
async def test_a_restriction_on_version_holds_however_the_version_is_selected(*, details: bool) -> None:
    node = await start()
    await put(node, "a", version_id="1" * 32)
    await put(node, "a")
    app = await token(node, rule("secret/data/a", "read", 'denied_parameters = {"version" = []}'))
    await node.ask("read", "secret/data/a", {"stage": "AWSCURRENT", "details": details}, token=app)
    for selector in ({"stage": "AWSPREVIOUS"}, {"version_id": "1" * 32}):
        with pytest.raises(PermissionDenied):
            await node.ask("read", "secret/data/a", {**selector, "details": details}, token=app)


async def test_a_managed_certificate_is_checked_as_the_request_that_would_issue_it() -> None:
    node = await pki()
    limits = 'allowed_parameters = {"common_name" = ["a.example.com"], "ttl" = []}'
    app = await token(node, rule("pki/managed/*", ALL), rule("pki/issue/r", "update", limits))
    policy = {"issuer": "r", "subject": "CN=a.example.com", "key_type": "ec"}
    await node.ask("update", "pki/managed/certificates/a", policy, token=app)
    for change in ({"subject": "CN=b.example.com"}, {"alt_names": ["b.example.com"]}):
        for path in ("certificates/b", "policies/a"):
            with pytest.raises(PermissionDenied):
                await node.ask("update", f"pki/managed/{path}", {**policy, **change}, token=app)


@pytest.mark.parametrize(
    ("denied", "sent", "other"),
    [
        ('"token_policies" = ["admin"]', {"token_policies": ["Admin"]}, {"token_policies": ["user"]}),
        ('"token_policies" = ["Admin*"]', {"token_policies": "a, ADMINS"}, {"token_policies": "a, b"}),
        ('"token_policies" = ["admin"]', {"policies": ["admin"]}, {"policies": ["user"]}),
        ('"token_ttl" = ["1h"]', {"token_ttl": 3600}, {"token_ttl": 60}),
        ('"token_no_default_policy" = [true]', {"token_no_default_policy": "true"}, {"token_no_default_policy": False}),
        ('"token_num_uses" = [0]', {"token_num_uses": "0"}, {"token_num_uses": "1"}),
    ],
)
async def test_a_denied_value_is_denied_in_every_spelling(
    denied: str, sent: dict[str, Any], other: dict[str, Any]
) -> None:
    node = await start()
    await node.ask("update", "sys/auth/approle")
    app = await token(node, rule("auth/approle/role/*", ALL, f"denied_parameters = {{{denied}}}"))
    await node.ask("update", "auth/approle/role/x", other, token=app)
    with pytest.raises(PermissionDenied):
        await node.ask("update", "auth/approle/role/x", sent, token=app)


@pytest.mark.parametrize("path", ["users/admin", "users/admin/password"])
async def test_a_denied_password_cannot_be_set_as_a_hash(path: str) -> None:
    node = await start()
    await node.ask("update", "sys/auth/userpass")
    await node.ask("update", "auth/userpass/users/admin")
    limits = 'denied_parameters = {"password" = []}'
    app = await token(node, rule("auth/userpass/users/*", ALL), rule("auth/userpass/users/admin", ALL, limits))
    hashed = {"password_hash": "$2b$10$" + "." * 53}
    await node.ask("update", "auth/userpass/users/other", hashed, token=app)
    with pytest.raises(PermissionDenied):
        await node.ask("update", f"auth/userpass/{path}", hashed, token=app)


async def test_a_parameter_rule_of_the_canonical_route_is_checked_for_each_request() -> None:
    node = await start()
    limits = 'denied_parameters = {"associated_data" = []}'
    app = await token(node, rule("transit/jose/*", "update"), rule("transit/encrypt/k", "update", limits))
    await node.ask("update", "transit/jose/encrypt/k", JOSE, token=app)
    with pytest.raises(PermissionDenied, match=r"key\.encrypt"):
        await node.ask("update", "transit/jose/encrypt/k", {**JOSE, "aad": "AAAA"}, token=app)


async def test_policies_with_separate_vault_routes_keep_their_meaning() -> None:
    node = await pki()
    app = await token(node, rule("pki/issue/*", "deny"), rule("pki/issuer/default/issue/*", "update"))
    assert await node.ask("update", "pki/issuer/default/issue/r", {"common_name": "a.example.com"}, token=app)


# --- network rules


@pytest.mark.parametrize(("in_rule", "in_request"), [("prod", "Prod"), ("Prod", "prod"), ("Prod", "PROD")])
async def test_a_network_rule_ignores_case_where_the_route_does(in_rule: str, in_request: str) -> None:
    node = await start()
    await node.ask("update", "sys/auth/approle")
    await node.ask("update", "auth/approle/role/prod")
    await restrict(node, f"auth/approle/role/{in_rule}")
    await node.ask("update", f"auth/approle/role/{in_request}/secret-id", **INSIDE)
    with pytest.raises(PermissionDenied, match="network rules"):
        await node.ask("update", f"auth/approle/role/{in_request}/secret-id", **OUTSIDE)


@pytest.mark.parametrize("path", ["transit", "transit/decrypt", "transit/k"])
async def test_a_network_rule_on_a_key_covers_the_secrets_that_it_encrypts(path: str) -> None:
    node = await start()
    await put(node, "a", settings={"key": "transit/k"})
    await node.ask("read", "secret/data/a", **OUTSIDE)
    await restrict(node, path)
    await node.ask("read", "secret/data/a", **INSIDE)
    with pytest.raises(PermissionDenied, match="network rules"):
        await node.ask("read", "secret/data/a", **OUTSIDE)


async def test_a_network_rule_can_name_secrets_without_a_route() -> None:
    node = await start()
    await put(node, "app", "app/db", "apple")
    assert await restrict(node, "secret/app") == ()
    for operation, path in (("read", "data/app"), ("read", "subkeys/app/db"), ("list", "metadata/app/")):
        await node.ask(operation, f"secret/{path}", **INSIDE)
        with pytest.raises(PermissionDenied, match="network rules"):
            await node.ask(operation, f"secret/{path}", **OUTSIDE)
    await node.ask("read", "secret/data/apple", **OUTSIDE)
    assert sorted((await node.ask("list", "secret/metadata/", {"recursive": True}, **OUTSIDE))["keys"]) == [
        "app",
        "apple",
    ]


async def test_a_staged_network_rule_reports_a_second_route_and_denies_nothing() -> None:
    log = Log()
    node = await start(log)
    await restrict(node, "transit/encrypt/k", "staged")
    await node.ask("update", "transit/jose/encrypt/k", JOSE, **OUTSIDE)
    assert log.lines[-1]["network_rule"] == "r"


async def test_a_network_rule_that_cannot_match_is_rejected_or_reported() -> None:
    node = await start()
    for path in ("transit/team/k", "transit/decrypt/k/x", "secret/config/x*"):
        with pytest.raises(InvalidArgument, match="restricts nothing"):
            await restrict(node, path)
    await node.ask("update", "sys/namespaces/team")
    for path in ("", "sys/mounts", "tr*", "team", "team/sys", "transit/dec*", "transit/keys/k/config", "secret/a/b*"):
        assert await restrict(node, path, "staged") == ()
    assert "not in any mount" in (await restrict(node, "later/app", "staged"))[0]
    assert await findings(node) == [("sys/network-rules/rule/r", False)]
    txn = Transaction(node.consensus, node.barrier)
    txn.put(rules_path(ROOT), NetworkRules(rules={"old": NetworkRule(path="transit/team/k", allowed=())}).encode())
    await node.consensus.propose(txn.batch(), timeout_s=1)
    assert await findings(node) == [("sys/network-rules/rule/old", True)]


@pytest.mark.parametrize("path", ["secret/data/+/db", "secret/+", "+/data/*", " secret/app", "secret/\u200bapp"])
async def test_a_network_rule_with_a_policy_wildcard_or_white_space_is_rejected(path: str) -> None:
    node = await start()
    with pytest.raises(InvalidArgument, match="so the rule restricts"):
        await restrict(node, path, "staged")
    assert await restrict(node, "secret/data/c++", "staged") == ()


# --- audit


async def test_the_use_of_a_key_for_a_secret_is_audited_in_every_read_tier() -> None:
    log = Log()
    node = await start(log)
    log.take()
    await put(node, "a", settings={"key": "transit/k"})
    assert log.take()[1:3] == [("request", "transit/encrypt/k", ""), ("response", "transit/encrypt/k", "")]
    for _ in range(3):
        await node.ask("read", "secret/data/a", id="one")
        assert {line["request"]["id"] for line in log.lines} == {"one"}
        assert sorted(log.take()) == [
            (kind, path, "") for kind in ("request", "response") for path in ("secret/data/a", "transit/decrypt/k")
        ]
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/a", token=await token(node, rule("secret/*", "read")))
    assert ("response", "transit/decrypt/k", "PERMISSION_DENIED") in log.take()


async def test_an_audit_entry_names_the_effects_of_a_second_route() -> None:
    log = Log()
    node = await start(log)
    for _ in range(2):  # the second decision is cached
        await node.ask("update", "transit/jose/wrap/k", {"algorithm": "A256KW", "value": "A" * 32})
        assert log.lines[-1]["effects"] == [{"name": "key.encrypt", "path": "transit/encrypt/k"}]
    await put(node, "a")
    assert "effects" not in log.lines[-1]
    await node.ask("delete", "secret/metadata/a")
    assert log.lines[-1]["effects"] == [{"name": "secret.purge", "path": "secret/purge/a"}]


async def approved_request(node: CoreNode) -> str:
    """Return the wrapping token of an approved request to a second route."""
    group = 'control_group = { factor "f" { identity { group_names = ["g"]\napprovals = 1 } } }'
    requester = await login(node, "ann", rule("transit/*", ALL), rule("transit/encrypt/k", "update", group))
    approver = await login(node, "bob", rule("sys/control-group/*", "update"))
    await node.ask("update", "identity/group/name/g", {"member_entity_ids": [approver["entity_id"]]})
    request = node.request("update", "transit/jose/encrypt/k", JOSE, token=requester["client_token"])
    pending = (await node.core.handle(request)).wrap_info
    assert pending is not None
    accessor = {"accessor": pending["accessor"]}
    await node.ask("update", "sys/control-group/authorize", accessor, token=approver["client_token"])
    return pending["token"]


async def test_an_approval_on_the_canonical_route_is_required_and_audited_on_a_second_route() -> None:
    log = Log()
    node = await start(log)
    wrapping_token = await approved_request(node)
    log.take()
    assert (await node.ask("update", "sys/wrapping/unwrap", token=wrapping_token))["value"]
    assert log.take()[-2:] == [("response", "transit/jose/encrypt/k", ""), ("response", "sys/wrapping/unwrap", "")]


@pytest.mark.parametrize("failures", [*product(["conflict", "leader change"], repeat=2)], ids=", ".join)
async def test_repeated_evaluation_of_an_approved_request_leaves_paired_entries(
    monkeypatch: pytest.MonkeyPatch, failures: tuple[str, ...]
) -> None:
    log = Log()
    node = await start(log)
    wrapping_token = await approved_request(node)
    propose, remaining = node.consensus.propose, iter(failures)

    async def fail_first(batch: Batch, **options: Any) -> Outcome:
        failure = next(remaining, None)
        if failure == "leader change":
            raise NotLeader("injected")
        return Conflicted(b"") if failure else await propose(batch, **options)

    monkeypatch.setattr(node.consensus, "propose", fail_first)
    log.take()
    assert (await node.ask("update", "sys/wrapping/unwrap", token=wrapping_token))["value"]
    paths = ["sys/wrapping/unwrap", "transit/jose/encrypt/k"]
    expected = []
    for error in ["NOT_LEADER"] * failures.count("leader change") + [""]:
        expected += [("request", path, "") for path in paths]
        expected += [("response", path, error) for path in reversed(paths)]
    assert log.take() == expected


async def test_periodic_work_is_audited_and_obeys_a_denial_for_everyone() -> None:
    node = await start()
    await put(node, "rotated", "frozen", "purged")
    await node.ask("update", "secret/rotators/default", {"type": "password"})
    await node.ask("update", "secret/resource-policy/frozen", denial("*", "PutSecretValue"))
    for name in ("rotated", "frozen"):
        await node.ask("update", f"secret/rotation/{name}")
    await node.ask("delete", "secret/metadata/purged", {"recovery_window": "1s"})
    events: list[tuple[str, str, str]] = []
    work = node.periodic_work(
        KvEngine(), event=lambda name, **data: events.append((name, data["effect"], data["path"]))
    )
    for _ in range(8):
        node.time += 11
        while await work.step():
            pass
    assert sorted(events) == [
        ("periodic_effect", "secret.move_stage", "secret/stages/rotated"),
        ("periodic_effect", "secret.purge", "secret/purge/purged"),
        ("periodic_effect", "secret.write", "secret/data/rotated"),
    ]
    assert "resource policy" in (await node.ask("read", "secret/rotation/frozen"))["problem"]
    with pytest.raises(NotFound):
        await node.ask("read", "secret/data/frozen", {"version": 2})


# --- namespaces


@pytest.mark.parametrize(
    ("extra", "nested"),
    [("", []), (rule("a/sys/namespaces/", "list"), ["a/x/"]), (rule("sys/namespaces/b/*", "read"), ["b/x/"])],
)
async def test_recursive_list_shows_only_authorized_namespaces(extra: str, nested: list[str]) -> None:
    node = await start()
    for path in ("sys/namespaces/a", "sys/namespaces/b", "a/sys/namespaces/x", "b/sys/namespaces/x"):
        await node.ask("update", path)
    app = await token(node, rule("sys/namespaces/", "list"), extra)
    listed = await node.ask("list", "sys/namespaces/", {"recursive": True}, token=app)
    assert sorted(listed["keys"]) == sorted(["a/", "b/", *nested])


async def test_only_paths_that_need_no_token_reveal_that_a_namespace_exists() -> None:
    node = await start()
    for name in ("mine", "there"):
        await node.ask("update", f"sys/namespaces/{name}")
    await node.ask("update", "mine/sys/policies/acl/admin", {"policy": rule("*", ALL)})
    tenant = await node.token_by("mine/auth/token/create", {"policies": ["admin"]})
    for caller in ("", tenant):
        errors = set()
        for name in ("there", "absent"):
            with pytest.raises((Unauthenticated, PermissionDenied)) as caught:
                await node.ask("read", f"{name}/sys/mounts", token=caller)
            errors.add((type(caught.value), caught.value.message))
        assert len(errors) == 1
