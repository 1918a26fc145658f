"""An unenforceable resource policy is rejected when it is written."""

import json
from typing import Any

import pytest

from holdfast.engines.kv.resource_policy import parse_new_statements
from holdfast.proto.errors import InvalidArgument

DENIED = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:Get*"}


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
