"""An empty value or a slip in any member of botocore's service description does no more than the right value does."""

import json
import time
from collections.abc import Iterator
from typing import Any, Self

import botocore.session
import pytest
from support.clients.boto3_in_process import JsonResponse, json_client
from support.inputs.empty_values import BLANK, EMPTY, find_locations, format_location, replaced
from support.inputs.slips import mistype_document
from support.node.core_node import CoreNode

from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import HoldfastError

SERVICE = botocore.session.get_session().get_service_model("secretsmanager")
SAMPLED = ("BatchGetSecretValue", "PutSecretValue", "UpdateSecret")

TARGET, CREATED = "shop/db", "shop/new"
SECRETS = (TARGET, "shop", "shop/db/replica", "bank/db")
FIRST, SECOND = "1" * 32, "2" * 32
GUEST = "arn:aws:iam::000000000000:role/guest"
READ = "secretsmanager:GetSecretValue"
DENIALS = {
    "Principal": {"Effect": "Deny", "Principal": {"AWS": [GUEST]}, "Action": [READ], "Resource": ["*"]},
    "NotPrincipal": {"Effect": "Deny", "NotPrincipal": {"AWS": [f"{GUEST}-not"]}, "Action": [READ]},
    "NotAction": {"Effect": "Deny", "Principal": {"AWS": [GUEST]}, "NotAction": ["secretsmanager:DescribeSecret"]},
}

NARROW: dict[str, dict[str, Any]] = {
    "BatchGetSecretValue": {"Filters": [{"Key": "name", "Values": ["bank/"]}]},
    "CreateSecret": {"Name": CREATED, "SecretString": "new", "KmsKeyId": "alias/shop"},
    "DeleteSecret": {"RecoveryWindowInDays": 7},
    "GetSecretValue": {"VersionStage": "AWSPREVIOUS", "VersionId": FIRST},
    "ListSecrets": {"Filters": [{"Key": "name", "Values": ["bank/"]}]},
    "PutResourcePolicy": {"ResourcePolicy": json.dumps({"Statement": [DENIALS["Principal"]]})},
    "PutSecretValue": {"SecretString": "new", "VersionStages": ["AWSPENDING"]},
    "RotateSecret": {"RotateImmediately": False, "RotationRules": {"AutomaticallyAfterDays": 9}},
    "UpdateSecret": {"KmsKeyId": "alias/shop"},
    "UpdateSecretVersionStage": {"VersionStage": "blue", "MoveToVersionId": FIRST},
}
"""The members of a request that does little. The others get values from their shapes."""

CLEARING = {"ListSecrets": {"Filters=[]"}, "CreateSecret": {'KmsKeyId=""'}, "UpdateSecret": {'KmsKeyId=""'}}
"""The empty values that mean "none" in AWS too."""


class Account:
    """Secrets with two versions, a transit key, a tag, and a resource policy that denies reads to the role `guest`."""

    async def create(self) -> Self:
        self.node = node = await CoreNode(engines=[TransitEngine()]).bootstrap()
        node.time = time.time()  # requests are signed with the real clock
        await node.ask("update", "sys/mounts/transit", {"type": "transit"})
        await node.ask("update", "transit/keys/shop")
        await node.ask("update", "secret/rotators/default", {"type": "password"})
        await node.ask("update", "sys/policies/acl/guest", {"policy": 'path "*" { capabilities = ["read", "update"] }'})
        self.call, self.guest = await json_client(node), await json_client(node, "guest")
        for name in SECRETS:
            labels = {"Description": name, "Tags": [{"Key": name, "Value": name}], "KmsKeyId": "alias/shop"}
            await self.ok("CreateSecret", Name=name, SecretString=f"{name}@1", ClientRequestToken=FIRST, **labels)
        await self.ok("PutSecretValue", SecretId=TARGET, SecretString=f"{TARGET}@2", ClientRequestToken=SECOND)
        assert (await self.guest("GetSecretValue", {"SecretId": TARGET})).status == 200
        await self.ok("PutResourcePolicy", SecretId=TARGET, **NARROW["PutResourcePolicy"])
        self.facts = await self.observe()
        return self

    async def ok(self, operation: str, **members: Any) -> JsonResponse:
        response = await self.call(operation, members)
        assert response.status == 200, response
        return response

    async def observe(self) -> set[str]:
        """Return what an owner would not want to lose."""
        facts = set()
        for name in (*SECRETS, CREATED):
            try:
                metadata = await self.node.ask("read", f"secret/metadata/{name}", {"details": True})
            except HoldfastError:
                facts.add(f"{name} has no version without a key")
                continue
            value = (await self.call("GetSecretValue", {"SecretId": name})).body.get("SecretString")
            facts |= {f"{name} exists", f"{name} is {value}", *(f"{name} has tag {tag}" for tag in metadata["tags"])}
            facts |= {f"{name} has no version without a key"} if metadata["key"] else set()
        if (await self.guest("GetSecretValue", {"SecretId": TARGET})).status != 200:
            facts.add("the guest is denied")
        return facts

    async def attempt(self, operation: str, body: Any) -> set[str]:
        """Return what a request discloses or loses. The account is as before afterwards."""
        writes = len(self.node.consensus.proposed)
        response = await self.call(operation, body)
        assert response.status < 500, (body, response)
        text = json.dumps(response.body) if response.status == 200 else ""
        disclosures = (*SECRETS, *(f"{name}@{number}" for name in SECRETS for number in (1, 2)))
        effects = {f"shows {shown}" for shown in disclosures if f'"{shown}"' in text}
        if len(self.node.consensus.proposed) > writes and (facts := await self.observe()) != self.facts:
            effects |= {f"no longer: {fact}" for fact in self.facts - facts}
            await self.create()
        return effects


def sample(shape: Any) -> Any:
    if shape.type_name == "structure":
        return {name: sample(member) for name, member in shape.members.items()}
    if shape.type_name == "list":
        return [sample(shape.member)]
    text = (shape.metadata.get("enum") or ["Sample".ljust(shape.metadata.get("min", 0), "x")])[0]
    return {"string": text, "blob": "AAAA", "boolean": False, "long": 9, "integer": 9}[shape.type_name]


def vary(document: Any) -> Iterator[tuple[str, Any]]:
    """Yield each variant with one empty value or last segment, and its name. A null member is an omitted one."""
    for location in find_locations(document):
        current = document
        for step in location:
            current = current[step]
        values = [*EMPTY, *BLANK, []]
        if isinstance(current, str) and current.count("/") and not current.endswith("/"):
            values += [f"{current.rpartition('/')[0]}/{last}" for last in ("", " ")]
        for value in values:
            if value is not None or isinstance(location[-1], int):
                yield f"{format_location(location)}={json.dumps(value)}", replaced(document, location, value)


def build_narrow_request(operation: str) -> dict[str, Any]:
    shape = SERVICE.operation_model(operation).input_shape
    narrow = {name: sample(shape.members[name]) for name in shape.required_members} | NARROW.get(operation, {})
    return narrow | ({"SecretId": TARGET} if "SecretId" in shape.members else {})


each_operation = pytest.mark.parametrize(
    "operation",
    [pytest.param(name, marks=() if name in SAMPLED else pytest.mark.exhaustive) for name in SERVICE.operation_names],
)


@each_operation
async def test_empty_member_widens_no_request(operation: str) -> None:
    shape, narrow = SERVICE.operation_model(operation).input_shape, build_narrow_request(operation)
    account = await Account().create()
    if operation in NARROW:
        await (await Account().create()).ok(operation, **narrow)
    expected = await account.attempt(operation, narrow)
    wider = {}
    for name, member in shape.members.items():
        given = {name: narrow.get(name, sample(member))}
        allowed = expected | await account.attempt(operation, narrow | given)
        for case, variant in vary(given):
            if effects := await account.attempt(operation, narrow | variant) - allowed:
                wider[case] = effects
    assert wider.keys() == CLEARING.get(operation, set()), wider


@each_operation
async def test_slip_widens_no_request(operation: str) -> None:
    shape, narrow = SERVICE.operation_model(operation).input_shape, build_narrow_request(operation)
    account = await Account().create()
    expected = await account.attempt(operation, narrow)
    wider = {}
    for name, member in shape.members.items():
        given = {name: narrow.get(name, sample(member))}
        others = {other: value for other, value in narrow.items() if other != name}
        allowed = expected | await account.attempt(operation, others | given)
        for case, variant in mistype_document(given):
            if effects := await account.attempt(operation, others | variant) - allowed:
                wider[case] = effects
    assert not wider


@each_operation
async def test_repeated_request_loses_nothing(operation: str) -> None:
    account, body = await Account().create(), build_narrow_request(operation)
    await account.call(operation, body)
    account.facts = await account.observe()
    assert not {effect for effect in await account.attempt(operation, body) if effect.startswith("no longer")}


async def test_only_a_misspelled_member_is_rejected() -> None:
    account = await Account().create()
    body = {"SecretId": TARGET, "SecretString": "new"}
    response = await account.call("PutSecretValue", body | {"VersionStage": "AWSPENDING"})
    assert (response.status, "did you mean VersionStages?" in json.dumps(response.body)) == (400, True)
    assert await account.observe() == account.facts
    await account.ok("PutSecretValue", **body, VersionStage=None, MemberOfANewerSdk=True)
    for operation in SERVICE.operation_names:
        response = await account.call(operation, sample(SERVICE.operation_model(operation).input_shape))
        assert "did you mean" not in json.dumps(response.body)


@pytest.mark.parametrize("form", DENIALS)
async def test_empty_or_mistyped_element_drops_no_denial(form: str) -> None:
    account = await Account().create()
    policy = {"Statement": [DENIALS[form]]}
    await account.ok("PutResourcePolicy", SecretId=TARGET, ResourcePolicy=json.dumps(policy))
    assert await account.observe() == account.facts
    wider = [
        case
        for case, variant in (*vary(policy), *mistype_document(policy))
        if await account.attempt("PutResourcePolicy", {"SecretId": TARGET, "ResourcePolicy": json.dumps(variant)})
        - {f"shows {TARGET}"}
    ]
    assert not wider


@pytest.mark.parametrize("key", SERVICE.shape_for("FilterNameStringType").enum)
async def test_empty_filter_value_is_rejected_unless_it_selects_nothing(key: str) -> None:
    account = await Account().create()
    for values in ([""], [" "], ["!"], ["unknown", ""]):
        for operation, results in (("ListSecrets", "SecretList"), ("BatchGetSecretValue", "SecretValues")):
            response = await account.call(operation, {"Filters": [{"Key": key, "Values": values}]})
            if "!" in values or ("" in values and key not in ("all", "description")):
                assert response.status == 400
                assert "a filter has an empty value" in json.dumps(response.body)
            else:
                assert response.body[results] == []
