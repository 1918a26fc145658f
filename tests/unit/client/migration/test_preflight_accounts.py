"""The preflight recognizes one account under its different spellings."""

import pytest

from holdfast.client.migration.preflight.targets import account_name


@pytest.mark.parametrize(
    "config",
    [
        {"binddn": "CN=Vault, OU=Services,DC=example"},
        {"binddn": "vault@example.com"},
        {"binddn": "EXAMPLE\\vault"},
        {"username": "vault", "connection_url": "postgresql://{{username}}:{{password}}@db/app"},
        {"username": "vault", "connection_url": "mongodb://db:27017/admin"},
        {"connection_url": "postgresql://vault%40example:secret@db/app"},
        {"connection_url": "vault:secret@tcp(db:3306)/"},
        {"connection_url": "host=db password=a@b user='vault'"},
    ],
)
def test_spellings_of_an_account_have_one_name(config: dict[str, str]) -> None:
    assert account_name(config) == "vault"
