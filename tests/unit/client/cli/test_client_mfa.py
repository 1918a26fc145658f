"""The client's handling of logins that require MFA."""

from typing import Any

import pytest

from holdfast.client.calls import auth
from holdfast.client.results import LogicalResponse
from holdfast.common import json_codec
from holdfast.proto.errors import PermissionDenied

PHONE = {"type": "totp", "id": "1", "name": "phone", "uses_passcode": True}
OTHER = {"type": "totp", "id": "2", "name": "", "uses_passcode": True}


def waiting(**constraints: list[dict[str, Any]]) -> LogicalResponse:
    asked = {name: {"any": methods} for name, methods in constraints.items()}
    return LogicalResponse(
        None, auth={"client_token": "", "mfa_requirement": {"mfa_request_id": "r", "mfa_constraints": asked}}
    )


def test_each_mfa_method_is_prompted_once() -> None:
    asked: list[str] = []
    answer = waiting(a=[PHONE], b=[OTHER], c=[PHONE, OTHER])
    call = auth.mfa_validation_call(answer, lambda method: asked.append(method) or "123", {})
    assert asked == ["phone", "2"]
    assert call is not None
    sent: Any = call.request
    assert sent.path == "sys/mfa/validate"
    assert json_codec.loads(sent.data) == {"mfa_request_id": "r", "mfa_payload": {"1": ["123"], "2": ["123"]}}


def test_mfa_enrollment_is_shown_with_prompt() -> None:
    answer = waiting(a=[PHONE | {"self_enrollment_enabled": True}])
    assert not auth.enrolments(answer, "123")
    assert list(auth.enrolments(answer, str)) == ["1"]
    asked: list[str] = []
    auth.mfa_validation_call(answer, lambda method: asked.append(method) or "123", {"1": "otpauth://totp/x"})
    assert asked == ["phone, after you add this key to your authenticator app: otpauth://totp/x"]


def test_login_continues_without_mfa_and_fails_without_required_code() -> None:
    assert (
        auth.mfa_validation_call(LogicalResponse(None, auth={"client_token": "x", "mfa_requirement": None}), "", {})
        is None
    )
    with pytest.raises(PermissionDenied):
        auth.mfa_validation_call(waiting(a=[PHONE]), "", {})
