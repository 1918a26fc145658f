"""Login MFA: no login flow bypasses it, codes are single-use, and attempts are limited."""

from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from support.node.core_node import CoreNode, request_id, run_due_work

from holdfast.core.identity.mfa.factors import WAIT_S
from holdfast.core.identity.mfa.logins import KEPT_S
from holdfast.core.plugin.helpers.crypto.totp import Key, from_url, secret_of
from holdfast.core.request import Response
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)

PASSWORD = "correct horse battery"


class Person:
    """Alice, who logs in with a password, and has a factor when `enrolled`."""

    def __init__(self, node: CoreNode, method: str, accessor: str, entity: str) -> None:
        self.node = node
        self.method = method
        self.accessor = accessor
        self.entity = entity
        self.key: Key | None = None

    async def enrol(self, **more: Any) -> None:
        asked = {"method_id": self.method, "entity_id": self.entity}
        shown = await self.node.ask("update", "identity/mfa/method/totp/admin-generate", asked, **more)
        self.key = key_of(shown["url"])

    def code(self, periods: int = 0) -> str:
        assert self.key is not None
        return self.key.code(int(self.node.time) // 30 + periods)

    def wrong(self) -> str:
        right = {self.code(periods) for periods in (-1, 0, 1)}
        return next(code for code in map("{:06}".format, range(5)) if code not in right)

    async def login(self, *codes: str, password: str = PASSWORD, **more: Any) -> Response:
        path = "auth/userpass/login/alice"
        more = {"token": "", "mfa": tuple(f"{self.method}:{code}" for code in codes), **more}
        return await self.node.core.handle(self.node.request("update", path, {"password": password}, **more))

    async def validate(self, waiting: Response, code: str, **more: Any) -> Response:
        data = {"mfa_request_id": waits_for(waiting)["mfa_request_id"], "mfa_payload": {self.method: [code]}}
        return await self.node.core.handle(self.node.request("update", "sys/mfa/validate", data, token="", **more))


def key_of(url: str) -> Key:
    data = from_url(url)
    return Key(
        secret=secret_of(data["key"], "url"),
        issuer=data["issuer"],
        account_name=data["account_name"],
        algorithm="SHA1",
        digits=6,
        period_s=30,
        skew=1,
    )


def waits_for(response: Response) -> dict[str, Any]:
    assert response.auth is not None
    assert response.auth["client_token"] == ""
    found: dict[str, Any] = response.auth["mfa_requirement"]
    return found


def token_of(response: Response) -> str:
    assert response.auth is not None
    token: str = response.auth["client_token"]
    assert token
    return token


async def alice(*, enforced: bool = True, enrolled: bool = True, **params: Any) -> Person:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    accessor = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"]
    await node.ask("update", "auth/userpass/users/alice", {"password": PASSWORD, **params})
    method = (await node.ask("update", "identity/mfa/method/totp", {"issuer": "Acme", "method_name": "phone"}))[
        "method_id"
    ]
    first = await node.auth("auth/userpass/login/alice", {"password": PASSWORD}, token="")
    person = Person(node, method, accessor, first["entity_id"])
    if enforced:
        asked = {"mfa_method_ids": [method], "auth_method_accessors": [accessor]}
        await node.ask("update", "identity/mfa/login-enforcement/people", asked)
    if enrolled:
        await person.enrol()
    return person


async def test_totp_code_is_single_use_despite_slow_leader_clock() -> None:
    person = await alice()
    code = person.code()
    await person.login(code)
    person.node.time += 90
    await person.login(person.code())
    person.node.time -= 90
    with pytest.raises(PermissionDenied, match="already used"):
        await person.login(code)


async def test_totp_code_accepts_spaces_and_unicode_digits() -> None:
    person = await alice()
    for between, zero in ((" ", "0"), ("-", "0"), ("\u00a0", "\uff10"), ("", "\u0660")):
        code = "".join(chr(ord(zero) + int(digit)) for digit in person.code())
        await person.login(f"{code[:3]}{between}{code[3:]}")
        person.node.time += 90


async def test_retried_login_returns_token_only_for_same_mfa_code() -> None:
    person = await alice()
    code = person.code()
    token = token_of(await person.login(code, request_id=request_id(3)))
    assert token_of(await person.login(code, request_id=request_id(3))) == token
    for codes in ((), (person.wrong(),)):
        with pytest.raises(InvalidArgument, match="a different request"):
            await person.login(*codes, request_id=request_id(3))


async def test_two_phase_login_issues_one_token_for_valid_code() -> None:
    person = await alice()
    waiting = await person.login()
    assert "subject to MFA validation" in waiting.warnings[0]
    wanted = {"type": "totp", "id": person.method, "uses_passcode": True, "name": "phone"}
    assert waits_for(waiting)["mfa_constraints"] == {"people": {"any": [wanted]}}
    with pytest.raises(PermissionDenied, match="wrong"):
        await person.validate(waiting, person.wrong())
    token = token_of(await person.validate(waiting, person.code()))
    assert (await person.node.ask("read", "auth/token/lookup-self", token=token))["entity_id"] == person.entity
    with pytest.raises(InvalidArgument, match="no pending login"):
        await person.validate(waiting, person.code(1))


async def test_single_phase_login_accepts_code_with_password() -> None:
    person = await alice()
    token_of(await person.login(f"passcode={person.code()}"))
    with pytest.raises(PermissionDenied, match="already used"):
        await person.login(f" {person.code()[:3]} {person.code()[3:]} ")
    token_of(await person.login(person.code(1), mfa=(f"phone:{person.code(1)}",)))
    with pytest.raises(Unauthenticated):
        await person.login(person.code(), password="wrong")
    with pytest.raises(PermissionDenied, match="requires an MFA code for phone"):
        await person.login(mfa=("other:123456",))
    with pytest.raises(InvalidArgument):
        await person.login(mfa=("123456",))


async def test_token_type_and_wrapping_cannot_bypass_mfa() -> None:
    person = await alice(token_type="batch")
    waiting = await person.login(wrap_ttl_s=60)
    assert waiting.wrap_info is None
    assert token_of(await person.validate(waiting, person.code())).startswith("hfb.")
    wrapped = await person.login(person.code(1), wrap_ttl_s=60)
    assert wrapped.wrap_info is not None
    assert wrapped.auth is None


async def test_mfa_attempts_are_bounded_across_login_flows_and_leaders() -> None:
    person = await alice()
    waiting = await person.login()
    for _ in range(4):
        with pytest.raises(PermissionDenied, match="is wrong"):
            await person.login(person.wrong())
    with pytest.raises(PermissionDenied, match="is wrong"):
        await person.validate(waiting, person.wrong())
    person.node.core.clear_caches()  # as when another node leads
    with pytest.raises(PermissionDenied, match="too many consecutive"):
        await person.login(person.code())
    person.node.time += WAIT_S
    with pytest.raises(PermissionDenied, match="is wrong"):
        await person.login(person.wrong())
    person.node.time += WAIT_S
    with pytest.raises(PermissionDenied, match="too many consecutive"):
        await person.login(person.code())
    person.node.time += WAIT_S
    token_of(await person.login(person.code()))
    with pytest.raises(PermissionDenied, match="is wrong"):
        await person.login(person.wrong())
    token_of(await person.login(person.code(1)))


async def test_retried_wrong_mfa_code_counts_once() -> None:
    person = await alice()
    for _ in range(6):
        with pytest.raises(PermissionDenied, match="is wrong"):
            await person.login(person.wrong(), request_id=request_id(7))
    token_of(await person.login(person.code()))


async def test_login_is_rejected_until_operator_enrolls_mfa_factor() -> None:
    person = await alice(enrolled=False)
    waiting = await person.login()
    with pytest.raises(PermissionDenied, match="admin-generate"):
        await person.validate(waiting, "123456")
    await person.enrol()
    token_of(await person.validate(waiting, person.code()))


async def test_a_lost_factor_is_replaced_by_an_operator() -> None:
    person = await alice()
    lost = person.code()
    asked = {"method_id": "phone", "entity_id": person.entity}
    again = await person.node.core.handle(
        person.node.request("update", "identity/mfa/method/totp/admin-generate", asked)
    )
    assert "already has a secret" in again.warnings[0]
    await person.node.ask("update", "identity/mfa/method/totp/admin-destroy", asked)
    await person.enrol()
    with pytest.raises(PermissionDenied):
        await person.login(lost)
    token_of(await person.login(person.code()))


async def test_self_enrollment_at_login_when_allowed() -> None:
    person = await alice(enrolled=False)
    node, path = person.node, "identity/mfa/method/totp/self-enroll"
    waiting = waits_for(await person.login())
    asked = {"mfa_method_id": person.method, "mfa_request_id": waiting["mfa_request_id"]}
    assert "self_enrollment_enabled" not in waiting["mfa_constraints"]["people"]["any"][0]
    with pytest.raises(PermissionDenied, match="ask an operator"):
        await node.ask("update", path, asked, token="")
    await node.ask("update", f"identity/mfa/method/totp/{person.method}", {"enable_self_enrollment": True})
    answer = await person.login()
    assert waits_for(answer)["mfa_constraints"]["people"]["any"][0]["self_enrollment_enabled"]
    person.key = key_of((await node.ask("update", path, asked, token=""))["url"])
    lost = person.code()
    person.key = key_of((await node.ask("update", path, asked, token=""))["url"])  # no code has confirmed the first
    with pytest.raises(PermissionDenied, match="code is wrong"):
        await person.validate(answer, lost)
    with pytest.raises(InvalidArgument, match="no pending login"):
        await node.ask("update", path, {**asked, "mfa_request_id": person.method}, token="")
    token_of(await person.validate(answer, person.code()))
    with pytest.raises(PermissionDenied, match="already enrolled"):
        await node.ask("update", path, asked, token="")


async def test_unconfirmed_enrollment_denies_self_enrollment_in_another_method() -> None:
    person = await alice(enrolled=False)
    node, path = person.node, "identity/mfa/method/totp"
    settings = {"issuer": "Acme", "enable_self_enrollment": True}
    first, second = [(await node.ask("update", path, settings))["method_id"] for _ in range(2)]
    await node.ask("update", "identity/mfa/login-enforcement/people", {"mfa_method_ids": [first, second]})
    login = {"mfa_request_id": waits_for(await person.login())["mfa_request_id"]}
    await node.ask("update", f"{path}/self-enroll", {**login, "mfa_method_id": first}, token="")
    with pytest.raises(PermissionDenied, match="already enrolled"):
        await node.ask("update", f"{path}/self-enroll", {**login, "mfa_method_id": second}, token="")


async def test_only_a_token_that_may_reset_enrollments_sees_them() -> None:
    person = await alice()
    node, path = person.node, "identity/mfa/method/totp"
    of_alice = {"entity_id": (await node.ask("list", "identity/entity/id"))["keys"][0]}
    assert (await node.ask("list", path, of_alice))["key_info"][person.method]["enrollment"] == "enrolled"
    await node.ask("update", "sys/policies/acl/lister", {"policy": f'path "{path}" {{ capabilities = ["list"] }}'})
    token = await node.token_by("auth/token/create", {"policies": ["lister"]})
    assert "enrollment" not in (await node.ask("list", path, token=token))["key_info"][person.method]
    with pytest.raises(PermissionDenied, match="admin-destroy"):
        await node.ask("list", path, of_alice, token=token)


async def test_self_enrollment_is_denied_with_existing_factor() -> None:
    person = await alice()
    asked = {"issuer": "Acme", "method_name": "tablet", "enable_self_enrollment": True}
    tablet = (await person.node.ask("update", "identity/mfa/method/totp", asked))["method_id"]
    both = {"mfa_method_ids": [tablet, person.method]}
    await person.node.ask("update", "identity/mfa/login-enforcement/people", both)
    waiting = waits_for(await person.login())
    ways = waiting["mfa_constraints"]["people"]["any"]
    assert [one["id"] for one in ways] == [person.method, tablet]  # the existing factor comes first
    assert not any("self_enrollment_enabled" in one for one in ways)
    asked = {"mfa_method_id": tablet, "mfa_request_id": waiting["mfa_request_id"]}
    with pytest.raises(PermissionDenied, match="already enrolled"):
        await person.node.ask("update", "identity/mfa/method/totp/self-enroll", asked, token="")


async def test_self_enrollment_with_own_token() -> None:
    person = await alice(enforced=False, enrolled=False, token_policies="enrol")
    rule = 'path "identity/mfa/method/totp/generate" { capabilities = ["update"] }'
    await person.node.ask("update", "sys/policies/acl/enrol", {"policy": rule})
    token = token_of(await person.login())
    shown = await person.node.ask("update", "identity/mfa/method/totp/generate", {"method_id": "phone"}, token=token)
    assert parse_qs(urlsplit(shown["url"]).query)["issuer"] == ["Acme"]
    assert shown["barcode"]
    with pytest.raises(FailedPrecondition, match="no entity"):
        await person.node.ask("update", "identity/mfa/method/totp/generate", {"method_id": "phone"})


@pytest.mark.parametrize("by", ["type", "entity", "group", "group above", "namespace above"])
async def test_enforcement_targets_auth_type_entity_group_or_descendants(by: str) -> None:
    person = await alice(enforced=False)
    node, asked = person.node, {"mfa_method_ids": person.method}
    if by in ("type", "namespace above"):
        about: dict[str, Any] = {"auth_method_types": "userpass"}
    elif by == "entity":
        about = {"identity_entity_ids": [person.entity]}
    else:
        group = (await node.ask("update", "identity/group", {"member_entity_ids": [person.entity]}))["id"]
        if by == "group above":
            group = (await node.ask("update", "identity/group", {"member_group_ids": [group]}))["id"]
        about = {"identity_group_ids": [group]}
    await node.ask("update", "identity/mfa/login-enforcement/some", {**asked, **about})
    if by == "namespace above":
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "sys/auth/userpass", {"type": "userpass"}, namespace="team")
        await node.ask("update", "auth/userpass/users/alice", {"password": PASSWORD}, namespace="team")
        waiting = await person.login(namespace="team")
        [person.entity] = (await node.ask("list", "identity/entity/id", namespace="team"))["keys"]
        await person.enrol(namespace="team")
        token = token_of(await person.validate(waiting, person.code()))
        assert token.rpartition(".")[0]
        await node.ask("read", "auth/token/lookup-self", token=token, namespace="team")
        return
    waits_for(await person.login())
    await node.ask("delete", "identity/mfa/login-enforcement/some")
    token_of(await person.login())


async def test_all_enforcements_apply_and_share_code_per_method() -> None:
    person = await alice()
    node = person.node
    other = (await node.ask("update", "identity/mfa/method/totp", {"issuer": "Acme"}))["method_id"]
    more = {"mfa_method_ids": [other], "auth_method_types": ["userpass"]}
    await node.ask("update", "identity/mfa/login-enforcement/more", more)
    either = {"mfa_method_ids": [person.method, other], "auth_method_types": ["userpass"]}
    await node.ask("update", "identity/mfa/login-enforcement/either", either)
    second = Person(node, other, "", person.entity)
    await second.enrol()
    with pytest.raises(PermissionDenied, match="more"):
        await person.login(person.code())
    token_of(await person.login(mfa=(f"phone:{person.code()}", f"{other}:{second.code()}")))


async def test_pending_login_expires_and_is_removed_with_auth_method() -> None:
    person = await alice()
    waiting, late = await person.login(), await person.login()
    await person.node.ask("delete", "sys/auth/userpass")
    with pytest.raises(PermissionDenied, match="auth method"):
        await person.validate(waiting, person.code())
    person.node.time += KEPT_S
    with pytest.raises(InvalidArgument, match="no pending login"):
        await person.validate(late, person.code())
    await run_due_work(person.node.housekeeper())
    view = person.node.core._committer.transaction().view("local/mfa")
    assert not await view.list("")


async def test_factors_are_deleted_or_merged_with_entity() -> None:
    person = await alice()
    kept = (await person.node.ask("update", "identity/entity", {"name": "ann"}))["id"]
    asked = {"from_entity_ids": [person.entity], "to_entity_id": kept}
    await person.node.ask("update", "identity/entity/merge", asked)
    token_of(await person.login(person.code()))
    await person.node.ask("delete", f"identity/entity/id/{kept}")
    waiting = await person.login()
    with pytest.raises(PermissionDenied, match="not enrolled"):
        await person.validate(waiting, person.code(1))


async def test_a_factor_that_is_generated_during_a_merge_moves_to_the_surviving_entity() -> None:
    person = await alice(enrolled=False)
    survivor = (await person.node.ask("update", "identity/entity", {"name": "ann"}))["id"]
    merge = {"from_entity_ids": [person.entity], "to_entity_id": survivor}
    await person.node.overlap(person.enrol(), person.node.ask("update", "identity/entity/merge", merge))
    token_of(await person.login(person.code()))


async def test_mfa_enforcement_follows_merged_entity() -> None:
    person = await alice(enforced=False)
    about = {"mfa_method_ids": person.method, "identity_entity_ids": [person.entity]}
    await person.node.ask("update", "identity/mfa/login-enforcement/some", about)
    kept = (await person.node.ask("update", "identity/entity", {"name": "ann"}))["id"]
    asked = {"from_entity_ids": [person.entity], "to_entity_id": kept}
    await person.node.ask("update", "identity/entity/merge", asked)
    waits_for(await person.login())


async def test_methods_and_enforcements_are_read_changed_listed_and_deleted() -> None:
    person = await alice()
    node, path = person.node, f"identity/mfa/method/totp/{person.method}"
    await node.ask("update", path, {"period": "60s"})
    shown = await node.ask("read", f"identity/mfa/method/{person.method}")
    assert shown == {
        "algorithm": "SHA1", "digits": 6, "id": person.method, "issuer": "Acme", "key_size": 20,
        "enable_self_enrollment": False,
        "max_validation_attempts": 5, "name": "phone", "namespace_id": "root", "namespace_path": "", "period": 60,
        "qr_size": 200, "skew": 1, "type": "totp",
    }  # fmt: skip
    assert (await node.ask("list", "identity/mfa/method/totp"))["keys"] == [person.method]
    enforcement = await node.ask("read", "identity/mfa/login-enforcement/people")
    assert enforcement["auth_method_accessors"] == [person.accessor]
    assert (await node.ask("list", "identity/mfa/login-enforcement"))["keys"] == ["people"]
    with pytest.raises(FailedPrecondition, match="people"):
        await node.ask("delete", path)
    await node.ask("delete", "identity/mfa/login-enforcement/people")
    await node.ask("delete", path)
    with pytest.raises(NotFound):
        await node.ask("read", path)


@pytest.mark.parametrize(
    ("path", "data", "error", "words"),
    [
        ("method/totp", {}, InvalidArgument, "issuer"),
        ("method/totp", {"issuer": "A", "digits": 7}, InvalidArgument, "digits"),
        ("method/totp", {"issuer": "A", "algorithm": "MD5"}, InvalidArgument, "algorithm"),
        ("method/totp", {"issuer": "A", "method_name": "a:b"}, InvalidArgument, "method_name"),
        ("method/totp", {"issuer": "A", "method_name": "phone"}, AlreadyExists, "name"),
        ("login-enforcement/x", {"auth_method_types": "userpass"}, InvalidArgument, "mfa_method_ids"),
        ("login-enforcement/x", {"mfa_method_ids": "METHOD"}, InvalidArgument, "whose logins"),
        (
            "login-enforcement/x",
            {"mfa_method_ids": "METHOD", "auth_method_types": "userpas"},
            InvalidArgument,
            "userpas",
        ),
    ],
)
async def test_ineffective_mfa_config_is_rejected(
    path: str, data: dict[str, Any], error: type[Exception], words: str
) -> None:
    person = await alice()
    data = {name: person.method if value == "METHOD" else value for name, value in data.items()}
    with pytest.raises(error, match=words):
        await person.node.ask("update", f"identity/mfa/{path}", data)


@pytest.mark.parametrize("name", ["userpass", "userpass/", "auth/userpass"])
async def test_a_path_in_place_of_an_accessor_is_rejected(name: str) -> None:
    person = await alice()
    asked = {"mfa_method_ids": person.method, "auth_method_accessors": name}
    with pytest.raises(InvalidArgument, match="is no accessor"):
        await person.node.ask("update", "identity/mfa/login-enforcement/x", asked)


async def test_unknown_accessor_causes_warning() -> None:
    person = await alice()
    asked = {"mfa_method_ids": person.method, "auth_method_accessors": "auth_userpass_00000000"}
    made = await person.node.core.handle(person.node.request("update", "identity/mfa/login-enforcement/x", asked))
    assert "auth_userpass_00000000" in made.warnings[0]


async def test_an_enforcement_does_not_replace_one_of_the_same_name_in_a_parent_namespace() -> None:
    person, team = await alice(enforced=False), {"namespace": "team"}
    node, path, about = person.node, "identity/mfa/login-enforcement/people", {"auth_method_types": "userpass"}
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"}, **team)
    await node.ask("update", "auth/userpass/users/alice", {"password": PASSWORD}, **team)
    await person.login(**team)
    [person.entity] = (await node.ask("list", "identity/entity/id", **team))["keys"]
    method = (await node.ask("update", "identity/mfa/method/totp", {"issuer": "Team"}, **team))["method_id"]
    lower = Person(node, method, "", person.entity)
    await node.ask("update", path, {"mfa_method_ids": person.method, **about})
    await node.ask("update", path, {"mfa_method_ids": lower.method, **about}, **team)
    await person.enrol(**team)
    await lower.enrol(**team)
    assert len(waits_for(await person.login(**team))["mfa_constraints"]) == 2
    with pytest.raises(PermissionDenied, match="requires an MFA code"):
        await lower.login(lower.code(), **team)
    token_of(await person.login(mfa=(f"{person.method}:{person.code()}", f"{method}:{lower.code()}"), **team))


@pytest.mark.parametrize("removed", ["entity", "group", "enforcement"])
async def test_pending_login_is_rejected_once_no_enforcement_applies(removed: str) -> None:
    person = await alice(enforced=False)
    node = person.node
    group = (await node.ask("update", "identity/group", {"member_entity_ids": [person.entity]}))["id"]
    paths = {
        "entity": f"identity/entity/id/{person.entity}",
        "group": f"identity/group/id/{group}",
        "enforcement": "identity/mfa/login-enforcement/people",
    }
    await node.ask("update", paths["enforcement"], {"mfa_method_ids": [person.method], "identity_group_ids": [group]})
    waiting = await person.login()
    await node.ask("delete", paths[removed])
    with pytest.raises(PermissionDenied, match="log in again"):
        await person.validate(waiting, person.wrong())


async def test_self_enrollment_is_limited_to_the_methods_of_the_login() -> None:
    person = await alice()
    node = person.node
    settings = {"issuer": "Acme", "enable_self_enrollment": True}
    other = (await node.ask("update", "identity/mfa/method/totp", settings))["method_id"]
    enforcement = {"mfa_method_ids": [other], "auth_method_types": ["approle"]}
    await node.ask("update", "identity/mfa/login-enforcement/machines", enforcement)
    data = {"mfa_method_id": other, "mfa_request_id": waits_for(await person.login())["mfa_request_id"]}
    with pytest.raises(PermissionDenied, match="does not require"):
        await node.ask("update", "identity/mfa/method/totp/self-enroll", data, token="")


async def test_method_that_a_child_namespace_enforces_cannot_be_deleted() -> None:
    person = await alice(enforced=False)
    node = person.node
    await node.ask("update", "sys/namespaces/tenant")
    enforcement = {"mfa_method_ids": [person.method], "auth_method_types": ["userpass"]}
    await node.ask("update", "identity/mfa/login-enforcement/people", enforcement, namespace="tenant")
    with pytest.raises(FailedPrecondition, match="tenant/people"):
        await node.ask("delete", f"identity/mfa/method/totp/{person.method}")
