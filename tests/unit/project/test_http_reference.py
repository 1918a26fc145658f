"""The reference of HTTP paths says what access each operation needs."""

import pytest
from reference import http_paths


@pytest.mark.parametrize(
    ("declared", "access"),
    [
        ({"x-holdfast-capabilities": ["sudo", "update"]}, "Capabilities: `sudo`, `update`."),
        ({"x-holdfast-capabilities": [], "security": []}, "No token is required."),
        ({"x-holdfast-capabilities": []}, "The token needs no capability on this path."),
    ],
    ids=["capabilities", "no token", "token without capabilities"],
)
def test_operation_states_the_access_that_it_needs(
    monkeypatch: pytest.MonkeyPatch, declared: http_paths.Json, access: str
) -> None:
    item = {"description": "Copies secrets.", "post": {"summary": "Copy a secret.", **declared}}
    monkeypatch.setattr(http_paths, "openapi_paths", lambda: {"/sys/kv/copy": item})
    assert f"**POST**: Copy a secret. {access}" in http_paths.pages()["api/sys.md"].splitlines()
