"""An unenforceable resource policy is rejected when it is written. A stored one denies whom it means."""

import json
from typing import Any

import pytest

from holdfast.core.plugin import Caller
from holdfast.engines.kv.resource_policy import denies, parse_new_statements, stored_statements
from holdfast.proto.errors import InvalidArgument

DENIED = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:Get*"}
APP, WEB = (f"arn:aws:iam::000000000000:role/{name}" for name in ("app", "web"))
PASTED = (f"{APP}\n", f'"{APP}"', f"'{APP}'", f"{APP},", f"{APP}, {WEB}", json.dumps([APP, WEB]), str([APP]))


@pytest.mark.parametrize(
    "changed",
    [
        {"Principal": {"AWS": "arn:aws:sts::000000000000:assumed-role/app/session"}},
        {"Principal": {"AWS": ["arn:aws:iam::000000000000:user/amy", "amy"]}},
        {"Action": "GetSecretValue"},
        {"Action": ["secretsmanager:GetSecretValue", "secretsmanager:ListSecretVersionIds"]},
    ],
)
def test_ineffective_deny_statement_is_rejected(changed: dict[str, Any]) -> None:
    assert parse_new_statements(json.dumps({"Statement": DENIED}))
    assert parse_new_statements(json.dumps({"Statement": {**DENIED, **changed, "Effect": "Allow"}}))
    with pytest.raises(InvalidArgument, match="can deny"):
        parse_new_statements(json.dumps({"Statement": {**DENIED, **changed}}))


@pytest.mark.parametrize("principal", [*PASTED, f"role {APP}"])
def test_pasted_principal_is_rejected_but_denied_if_stored(principal: str) -> None:
    text = json.dumps({"Statement": DENIED | {"Principal": {"AWS": principal}}})
    with pytest.raises(InvalidArgument, match="around a principal"):
        parse_new_statements(text)
    statements = stored_statements(text.encode())
    assert denies(statements, "GetSecretValue", Caller(policies=("app",)))
    assert not denies(statements, "GetSecretValue", Caller(policies=("other",)))


@pytest.mark.parametrize("principal", PASTED)
def test_pasted_principal_gains_no_exemption(principal: str) -> None:
    text = json.dumps({"Statement": {"Effect": "Deny", "NotPrincipal": {"AWS": principal}, "Action": "*"}})
    assert denies(stored_statements(text.encode()), "GetSecretValue", Caller(policies=("app",)))


@pytest.mark.parametrize("name", ["o'brien", "Doe, Jane", "ci[bot]"])
def test_punctuation_inside_a_name_is_accepted(name: str) -> None:
    principal = {"AWS": f"arn:aws:iam::000000000000:user/{name}"}
    assert parse_new_statements(json.dumps({"Statement": DENIED | {"Principal": principal}}))
