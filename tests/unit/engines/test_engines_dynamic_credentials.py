"""Dynamic credential engines with fake backends: templates, policies, check-outs and static roles."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from support.node.engines import mounted_node
from support.samples.aws import FakeAws
from support.samples.gcp import FakeGoogle, credentials, one_key
from support.samples.kubernetes import FakeCluster
from support.samples.ldap import CREATION, DELETION, FakeDirectory

from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.conformance.trial import START, Randomness
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.label_selectors import matches_selector
from holdfast.core.plugin.side_effects import LATE_S, Deadline, NothingDone, in_order
from holdfast.engines.aws import AwsEngine
from holdfast.engines.aws.client import AccessKey
from holdfast.engines.aws.records import RootConfig
from holdfast.engines.gcp import GcpEngine, bindings
from holdfast.engines.gcp.client import ApiContext
from holdfast.engines.gcp.keys import email_of, project_of
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.kubernetes.manifests import parse_rules
from holdfast.engines.ldap import LdapEngine, ldif
from holdfast.engines.ldap.records import Config
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unavailable


def facts(**more: str) -> usernames.TemplateData:
    return usernames.TemplateData("token", "web", START, Randomness("facts"), more)


def test_ldif_value_cannot_inject_attributes() -> None:
    odd = "a\ndn: cn=admin\nchangetype: delete\n\n: <x"
    [step] = ldif.render(ldif.parse(CREATION, "creation_ldif"), facts(Username="ada", Password=odd), "creation_ldif")
    assert (step.dn, step.how) == ("uid=ada,ou=people,dc=example,dc=com", "add")
    assert ("add", "userPassword", (odd.encode(),)) in step.changes


def test_active_directory_password_is_quoted_utf_16() -> None:
    value = '{{ printf "%q" .Password | utf16le | base64 }}'
    text = f"dn: cn=x\nchangetype: modify\nreplace: unicodePwd\nunicodePwd:: {value}\n-\n"
    [step] = ldif.render(ldif.parse(text, "creation_ldif"), facts(Password="s3cr3t"), "creation_ldif")
    assert step.changes == (("replace", "unicodePwd", ('"s3cr3t"'.encode("utf-16-le"),)),)


def test_dn_cannot_contain_password() -> None:
    entries = ldif.parse("dn: cn={{.Password}}\nchangetype: delete", "deletion_ldif")
    with pytest.raises(InvalidArgument, match=r"available fields: \.DisplayName"):
        ldif.render(entries, facts(Password="s3cr3t"), "deletion_ldif")


@pytest.mark.parametrize("what", ["random 8", "uuid", ".ExpirationTimeSeconds"])
def test_dn_template_rejects_non_reproducible_values(what: str) -> None:
    entries = ldif.parse(f"dn: cn={{{{.Username}}}}-{{{{{what}}}}}\nchangetype: delete", "deletion_ldif")
    with pytest.raises(InvalidArgument, match=r"random value in a dn|available fields"):
        ldif.render(entries, facts(Username="ada", ExpirationTimeSeconds="7"), "deletion_ldif")


@pytest.mark.parametrize(
    "text",
    ["", "nonsense", "cn: x", "dn: x", "dn: x\nchangetype: modrdn\nnewrdn: y", "dn: x\ncn:< file:///etc/passwd",
     "dn: x\nchangetype: modify\nreplace: a\nb: c\n-", "dn: x\nchangetype: modify\nspoil: a\na: c"],
)  # fmt: skip
def test_invalid_ldif_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="creation_ldif"):
        ldif.parse(text, "creation_ldif")


@pytest.mark.parametrize(
    ("template", "made"),
    [
        ('{{ if (eq .Kind "a") }}x{{ else }}y{{ end }}', "x"),
        ('{{ if (eq .Kind "b") }}{{ if .Kind }}x{{ end }}{{ else }}y{{ end }}z', "yz"),
    ],
)
def test_template_conditionals(template: str, made: str) -> None:
    assert usernames.generate(template, facts(Kind="a")) == made
    for broken in ("{{ else }}", "{{ end }}", "{{ if .Kind }}"):
        with pytest.raises(InvalidArgument):
            usernames.generate(broken, facts(Kind="a"))


def test_label_selector_matches_like_kubernetes() -> None:
    labels = {"tier": "web", "env": "prod"}
    expressions = "matchExpressions: [{key: env, operator: %s, values: [prod, test]}]"
    assert matches_selector('{"matchLabels": {"tier": "web"}}', labels)
    assert matches_selector(expressions % "In", labels)
    assert not matches_selector(expressions % "NotIn", labels)
    assert matches_selector("matchExpressions: [{key: gone, operator: DoesNotExist}]", labels)
    aliases = "a: &a [x]\nrules: [{verbs: *a}]"
    assert parse_rules(aliases) == [], "a few aliases say gigabytes"


def test_gcp_iam_policy_update_affects_only_one_member() -> None:
    theirs = {"role": "roles/viewer", "members": ["user:ada"]}
    conditional = {"role": "roles/viewer", "members": ["user:bob"], "condition": {"expression": "x"}}
    policy = {"etag": "7", "bindings": [theirs, conditional]}
    given = bindings.update_policy(policy, "user:me", ["roles/viewer", "roles/editor"], given=True)
    assert given is not None
    assert given["etag"] == "7"
    assert {"role": "roles/viewer", "members": ["user:ada", "user:me"]} in given["bindings"]
    assert bindings.update_policy(given, "user:me", ["roles/viewer", "roles/editor"], given=True) is None
    assert bindings.update_policy(given, "user:me", ["roles/viewer", "roles/editor"], given=False) == policy
    gone = {"bindings": [{"role": "roles/viewer", "members": ["user:ada", "deleted:serviceAccount:a@b?uid=7"]}]}
    assert bindings.update_policy(gone, "serviceAccount:a@b", ["roles/viewer"], given=False) == {"bindings": [theirs]}


@pytest.mark.parametrize(
    "resource",
    ["projects/shop", "projects/shop/serviceAccounts/a@b", "projects/shop/topics/t", "projects/shop/secrets/s",
     "projects/shop/locations/eu/keyRings/r", "buckets/b"],
)  # fmt: skip
def test_gcp_iam_policies_are_read_with_conditions(resource: str) -> None:
    place = bindings.policy_endpoint(resource)
    assert place is not None
    _, path, body = place.read
    assert "equestedPolicyVersion=3" in path or body == {"options": {"requestedPolicyVersion": 3}}


def test_multi_step_side_effect_is_unapplied_only_if_first_step_is() -> None:
    def refuse() -> None:
        raise NothingDone(FailedPrecondition("no"))

    with pytest.raises(NothingDone):
        in_order(refuse, list)
    with pytest.raises(FailedPrecondition):
        in_order(list, refuse)


class LostResponseDirectory(FakeDirectory):
    """answers: whether responses arrive. given: every password set. tried: the passwords of the last login."""

    answers = True
    tried: tuple[str, ...] = ()

    def __init__(self) -> None:
        super().__init__()
        self.given: list[str] = []

    def set_password(self, config: Config, username: str, dn: str, password: str, until: Deadline) -> None:
        self.given.append(password)
        self.tried = config.passwords
        super().set_password(config, username, dn, password, until)
        if not self.answers:
            raise Unavailable("the answer was lost")


@pytest.fixture
def directory() -> LostResponseDirectory:
    return LostResponseDirectory()


CONFIG = {"url": "ldaps://ldap.example.com", "binddn": "cn=admin", "bindpass": "s3cr3t"}


async def test_failed_checkout_quarantines_account_until_deadline(directory: LostResponseDirectory) -> None:
    library = {"service_account_names": "svc", "ttl": "1h"}
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG, "library/team": library})
    directory.answers = False
    with pytest.raises(Unavailable):
        await rig.ask("update", "ldap/library/team/check-out")
    directory.answers = True
    await rig.jobs.expire_leases()
    assert (await rig.ask("read", "ldap/library/team/status"))["svc"]["available"] is False
    rig.jobs.advance(LATE_S + 2 * SLOT_S)
    await rig.jobs.expire_leases()
    assert await rig.ask("read", "ldap/library/team/status") == {"svc": {"available": True}}


def meanwhile(system: Any, method: str, asked: Callable[[], Awaitable[object]]) -> None:
    """Schedule a request for when the next call to the external system is running in its thread."""
    loop, before = asyncio.get_running_loop(), getattr(system, method)

    async def ask() -> None:
        await asked()

    def call(*args: Any, **more: Any) -> Any:
        setattr(system, method, before)
        asyncio.run_coroutine_threadsafe(ask(), loop).result(timeout=30)
        return before(*args, **more)

    setattr(system, method, call)


async def test_account_is_not_checked_in_during_checkout(directory: LostResponseDirectory) -> None:
    library = {"service_account_names": "svc", "ttl": "1h"}
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG, "library/team": library})
    refusals = list[FailedPrecondition]()

    async def take_back() -> None:
        assert await rig.ask("update", "ldap/library/manage/team/check-in") == {"check_ins": []}
        with pytest.raises(FailedPrecondition, match="check-out of an account is in progress") as refused:
            await rig.ask("update", "ldap/library/manage/team/check-in", {"service_account_names": "svc"})
        refusals.append(refused.value)

    meanwhile(directory, "set_password", take_back)
    await rig.ask("update", "ldap/library/team/check-out")
    assert refusals
    assert (await rig.ask("update", "ldap/library/manage/team/check-in"))["check_ins"] == ["svc"]


@pytest.mark.parametrize("ending", ["check-in", "abandoned check-in", "revocation"])
async def test_slow_end_of_checkout_spares_next_password(directory: LostResponseDirectory, ending: str) -> None:
    library = {"service_account_names": "svc"}
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG, "library/team": library})
    lease_id = (await rig.respond("update", "ldap/library/team/check-out")).lease_id
    is_sent = asyncio.Event()
    passwords_set_meanwhile = asyncio.get_running_loop().create_future()

    async def check_out_again() -> str:
        await is_sent.wait()
        await rig.ask("update", "ldap/library/team/check-in")
        return str((await rig.ask("update", "ldap/library/team/check-out"))["password"])

    async def delay() -> None:
        if ending == "abandoned check-in":
            slow.cancel()
        is_sent.set()
        await asyncio.wait([next_password], timeout=0.2)  # a chance to overtake; the test passes with any duration
        passwords_set_meanwhile.set_result(directory.given[1:])

    next_password = asyncio.create_task(check_out_again())
    meanwhile(directory, "set_password", delay)
    if ending == "revocation":
        slow = asyncio.create_task(rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True}))
    else:
        slow = asyncio.create_task(rig.ask("update", "ldap/library/team/check-in"))
    await asyncio.wait([slow, next_password])
    assert await passwords_set_meanwhile == []
    assert directory.given[-1] == await next_password


async def test_interrupted_change_of_dn_never_serves_previous_password(directory: LostResponseDirectory) -> None:
    role = {"username": "app", "dn": "cn=old", "rotation_period": "1h"}
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG, "static-role/app": role})
    directory.answers = False
    with pytest.raises(Unavailable):
        await rig.ask("update", "ldap/static-role/app", {"dn": "cn=new"})
    with pytest.raises(FailedPrecondition):
        await rig.ask("read", "ldap/static-cred/app")
    directory.answers = True
    rig.jobs.advance(LATE_S + 2 * SLOT_S)
    await rig.jobs.run_periodic()
    assert (await rig.ask("read", "ldap/static-cred/app"))["password"] == directory.given[-1] != directory.given[0]


async def test_concurrent_checkouts_get_distinct_accounts(directory: LostResponseDirectory) -> None:
    library = {"service_account_names": "one,two", "ttl": "1h"}
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG, "library/team": library})
    asked = (rig.ask("update", "ldap/library/team/check-out") for _ in range(3))
    given = await asyncio.gather(*asked, return_exceptions=True)
    assert sorted(one["service_account_name"] for one in given if isinstance(one, dict)) == ["one", "two"]
    assert [type(one) for one in given if not isinstance(one, dict)] == [InvalidArgument]


@pytest.mark.parametrize("name", ["team", "manage"])
async def test_batch_token_cannot_check_in_another_borrowers_account(
    directory: LostResponseDirectory, name: str
) -> None:
    library = {"service_account_names": "svc", "ttl": "1h"}
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG, f"library/{name}": library})
    await rig.ask("update", "sys/policies/acl/all", {"policy": 'path "ldap/*" { capabilities = ["update"] }'})
    made = [await rig.respond("update", "auth/token/create", {"policies": ["all"], "type": "batch"}) for _ in range(2)]
    one, other = (answer.auth["client_token"] for answer in made)
    await rig.ask("update", f"ldap/library/{name}/check-out", token=one)
    with pytest.raises(PermissionDenied):
        await rig.ask("update", f"ldap/library/{name}/check-in", {"service_account_names": "svc"}, token=other)
    await rig.ask("update", f"ldap/library/manage/{name}/check-in", {"service_account_names": "svc"})


async def test_config_write_after_lost_response_retains_pending_password(directory: LostResponseDirectory) -> None:
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG})
    directory.answers = False
    with pytest.raises(Unavailable):
        await rig.ask("update", "ldap/rotate-root")
    holds = directory.given[-1]
    directory.answers = True
    await rig.ask("update", "ldap/config", CONFIG)
    await rig.ask("update", "ldap/static-role/app", {"username": "app", "rotation_period": "1h"})
    assert holds in directory.tried
    rig.jobs.advance(LATE_S + 2 * SLOT_S)
    await rig.jobs.run_periodic()
    await rig.ask("update", "ldap/static-role/web", {"username": "web", "rotation_period": "1h"})
    assert directory.tried == (holds,)


async def test_role_that_never_deletes_accounts_causes_warning(directory: LostResponseDirectory) -> None:
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG})
    for deletion, stays in ((DELETION.replace("uid=", "UID = "), False), (DELETION.replace("people", "staff"), True)):
        role = {"creation_ldif": CREATION, "deletion_ldif": deletion}
        written = await rig.respond("update", "ldap/role/web", role)
        assert any("those entries remain" in warning for warning in written.warnings) is stays


async def test_rejected_role_does_not_reserve_account(directory: LostResponseDirectory) -> None:
    rig = await mounted_node(LdapEngine(directory), {"config": CONFIG})
    refused: dict[str, Any] = {"username": "nobody", "rotation_period": "1h"}
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "ldap/static-role/one", refused)
    await rig.ask("update", "ldap/library/team", {"service_account_names": "nobody"})


@pytest.mark.parametrize("project", ["shop", "example.com:shop"])
def test_gcp_service_account_determines_project(project: str) -> None:
    assert project_of(email_of("vaultci-1", project)) == project
    assert email_of("vaultci-1", "example.com:shop") == "vaultci-1@shop.example.com.iam.gserviceaccount.com"
    assert project_of("1234-compute@developer.gserviceaccount.com") == ""


async def test_gcp_config_requires_valid_key() -> None:
    rig = await mounted_node(GcpEngine(FakeGoogle(), one_key), {"config": {"credentials": credentials()}})
    with pytest.raises(InvalidArgument, match="no RSA key") as refused:
        await rig.ask("update", "gcp/config", {"credentials": {"client_email": "x@y", "private_key": "s3cr3t"}})
    assert "s3cr3t" not in repr(refused.value)


async def test_write_during_gcp_key_creation_is_preserved() -> None:
    google, account = FakeGoogle(), {"service_account_email": "app@shop.iam.gserviceaccount.com"}
    written = {"config": {"credentials": credentials()}, "static-account/app": account}
    rig = await mounted_node(GcpEngine(google, one_key), written)
    meanwhile(google, "add_key", lambda: rig.ask("update", "gcp/config", {"ttl": "1h"}))
    await rig.ask("update", "gcp/config/rotate-root")
    assert (await rig.ask("read", "gcp/config"))["ttl"] == 3600
    other = credentials("other@shop.iam.gserviceaccount.com")
    meanwhile(google, "add_key", lambda: rig.ask("update", "gcp/config", {"credentials": other}))
    with pytest.raises(FailedPrecondition, match="changed during the rotation"):
        await rig.ask("update", "gcp/config/rotate-root")
    assert (await rig.ask("read", "gcp/config", vault_api=False))["service_account_email"].startswith("other@")
    meanwhile(google, "add_key", lambda: rig.ask("update", "gcp/static-account/app", {"token_scopes": "a"}))
    with pytest.raises(FailedPrecondition, match="changed concurrently"):
        await rig.ask("update", "gcp/static-account/app/rotate-key")
    assert (await rig.ask("read", "gcp/static-account/app"))["token_scopes"] == ["a"]


class Policies(FakeGoogle):
    """may: each account's permissions."""

    def __init__(self) -> None:
        super().__init__()
        self.may: set[tuple[str, str]] = set()

    def bind(
        self, api_context: ApiContext, email: str, roles: bindings.Bindings, until: Deadline, *, given: bool = True
    ) -> None:
        named = {(resource, role) for resource, of in roles.items() for role in of}
        self.may = self.may | named if given else self.may - named


async def test_retained_account_keeps_new_bindings() -> None:
    google, shop = Policies(), "//cloudresourcemanager.googleapis.com/projects/shop"
    account = {"service_account_email": "app@shop.iam.gserviceaccount.com"}
    both, one = (
        f'resource "{shop}" {{ roles = {roles} }}' for roles in ('["roles/viewer", "roles/editor"]', '["roles/viewer"]')
    )
    rig = await mounted_node(
        GcpEngine(google, one_key),
        {"config": {"credentials": credentials()}, "static-account/app": {**account, "bindings": both}},
    )
    await rig.ask("update", "gcp/static-account/app", {"bindings": one})
    rig.jobs.advance(LATE_S + 2 * SLOT_S)
    await rig.jobs.run_periodic()
    assert google.may == {(shop, "roles/viewer")}


class LostResponseAws(FakeAws):
    """answers: whether the response with the new key arrives."""

    answers = True

    def change_key(self, root: RootConfig, name: str, current: str, until: Deadline) -> AccessKey:
        key = super().change_key(root, name, current, until)
        if not self.answers:
            raise Unavailable("the answer was lost")
        return key


async def test_deleted_static_role_leaves_no_orphaned_key() -> None:
    cloud = LostResponseAws()
    role = {"username": "app", "rotation_period": "1h"}
    root = {"access_key": "AKIAEXAMPLE", "secret_key": "s3cr3t"}
    rig = await mounted_node(AwsEngine(cloud), {"config/root": root, "static-roles/app": role})
    cloud.answers = False
    rig.jobs.advance(3600 + 2 * SLOT_S)
    await rig.jobs.run_periodic()
    assert len(cloud.users["app"]) == 2
    await rig.ask("delete", "aws/static-roles/app")
    assert cloud.users["app"] == set()


@pytest.mark.parametrize("period_s", [61, 65, 69])
@pytest.mark.parametrize("name", ["app", "team/app"])
async def test_static_role_rotates_when_its_ttl_ends(name: str, period_s: int) -> None:
    config = {"url": "ldaps://ldap.example.com", "binddn": "cn=admin", "bindpass": "s3cr3t", "userdn": "ou=people"}
    role = {"username": "app", "rotation_period": period_s}
    rig = await mounted_node(LdapEngine(FakeDirectory()), {"config": config, f"static-role/{name}": role})
    first = await rig.ask("read", f"ldap/static-cred/{name}")
    for remaining_s in reversed(range(first["ttl"])):
        await rig.jobs.run_periodic(after_s=1)
        password = (await rig.ask("read", f"ldap/static-cred/{name}"))["password"]
        assert (password != first["password"]) == (remaining_s == 0)


async def test_a_scheduled_rotation_is_audited_once_and_only_when_it_succeeds() -> None:
    cloud, events = LostResponseAws(), list[tuple[str, str, str]]()
    role = {"username": "app", "rotation_period": "1h"}
    root = {"access_key": "AKIAEXAMPLE", "secret_key": "s3cr3t"}
    rig = await mounted_node(AwsEngine(cloud), {"config/root": root, "static-roles/app": role})
    rig.jobs.restart_periodic(event=lambda name, **data: events.append((name, data["effect"], data["path"])))
    cloud.answers = False
    rig.jobs.advance(3600 + 2 * SLOT_S)
    await rig.jobs.run_periodic()
    assert events == []
    cloud.answers = True
    for _ in range(3):  # the retry, and the step that sets the same key again
        rig.jobs.advance(LATE_S + 2 * SLOT_S)
        await rig.jobs.run_periodic()
    assert events == [("periodic_effect", "static_role.rotate", "aws/static-roles/app")]


async def test_static_roles_cannot_share_user_key() -> None:
    role = {"username": "app", "rotation_period": "1h"}
    rig = await mounted_node(AwsEngine(LostResponseAws()), {"static-roles/first": role})
    with pytest.raises(InvalidArgument, match="delete that one first"):
        await rig.ask("update", "aws/static-roles/second", role)
    await rig.ask("update", "aws/static-roles/first", {"rotation_period": "2h"})
    await rig.ask("delete", "aws/static-roles/first")
    await rig.ask("update", "aws/static-roles/second", role)


async def test_ineffective_wildcard_in_name_list_grants_nothing() -> None:
    rig = await mounted_node(KubernetesEngine(FakeCluster()), {})
    for namespaces in ("team-*", "shop,*-dev"):
        role = {"allowed_kubernetes_namespaces": namespaces, "service_account_name": "reader"}
        config = {"kubernetes_host": "https://127.0.0.1:1", "service_account_jwt": "x"}
        await rig.ask("update", "kubernetes/config", config)
        await rig.ask("update", "kubernetes/roles/web", role)
        assert "can never match" in str(await rig.ask("read", "sys/diagnostics"))
        for namespace in ("", "team-dev"):
            with pytest.raises(InvalidArgument, match="a namespace that the role allows"):
                await rig.ask("update", "kubernetes/creds/web", {"kubernetes_namespace": namespace})
    for resource, given in (("projects/*", "roles/viewer"), ("projects/shop", "roles/storage.*")):
        with pytest.raises(InvalidArgument, match="not a wildcard"):
            bindings.BindingsText("").read(f'resource "{resource}" {{ roles = ["{given}"] }}', "bindings")


@pytest.mark.parametrize("namespace", ["..", ".", "a/b", "Shop"])
async def test_kubernetes_namespace_must_be_valid_name(namespace: str) -> None:
    rig = await mounted_node(KubernetesEngine(FakeCluster()), {})
    with pytest.raises(InvalidArgument, match="name of a namespace"):
        await rig.ask("update", "kubernetes/creds/web", {"kubernetes_namespace": namespace})


@pytest.mark.parametrize(
    ("path", "parameter"), [("sys/mounts/kubernetes/tune", "max_lease_ttl"), ("kubernetes/roles/web", "token_max_ttl")]
)
async def test_a_kubernetes_token_does_not_outlive_a_maximum_ttl(path: str, parameter: str) -> None:
    written = {
        "config": {"kubernetes_host": "https://127.0.0.1:1", "service_account_jwt": "x"},
        "roles/web": {"allowed_kubernetes_namespaces": "shop", "service_account_name": "reader"},
    }
    rig = await mounted_node(KubernetesEngine(FakeCluster()), written)
    await rig.ask("update", path, {parameter: "5m"})
    with pytest.raises(InvalidArgument, match="at least ten minutes"):
        await rig.ask("update", "kubernetes/creds/web")


async def test_gcp_settings_that_are_written_before_the_credentials_are_retained() -> None:
    rig = await mounted_node(GcpEngine(FakeGoogle(), one_key), {"config": {"ttl": "1h"}})
    assert (await rig.ask("read", "gcp/config", vault_api=False))["service_account_email"] == ""
    await rig.ask("update", "gcp/config", {"credentials": credentials()})
    config = await rig.ask("read", "gcp/config", vault_api=False)
    assert (config["ttl"], bool(config["service_account_email"])) == (3600, True)


async def test_kubernetes_role_accepts_json_indented_with_tabs() -> None:
    rules = [{"resources": ["pods"], "resourceNames": ["a\tb"], "verbs": ["get"]}]
    role = {
        "generated_role_rules": json.dumps({"rules": rules}, indent="\t"),
        "allowed_kubernetes_namespace_selector": json.dumps({"matchLabels": {"tier": "web"}}, indent="\t"),
    }
    rig = await mounted_node(KubernetesEngine(FakeCluster()), {"roles/web": role})
    stored = await rig.ask("read", "kubernetes/roles/web")
    assert parse_rules(stored["generated_role_rules"]) == rules
    assert matches_selector(stored["allowed_kubernetes_namespace_selector"], {"tier": "web"})


async def test_successful_kubernetes_check_has_a_result() -> None:
    config = {"kubernetes_host": "https://127.0.0.1:1", "service_account_jwt": "token"}
    rig = await mounted_node(KubernetesEngine(FakeCluster()), {"config": config})
    assert await rig.ask("read", "kubernetes/check", vault_api=False) == {"can_create_tokens": True}
