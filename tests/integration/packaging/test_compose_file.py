"""What packaging/compose/compose.yaml promises. `make test-pods` runs it."""

import yaml
from support.pytest_plugins.prerequisites import ROOT

from holdfast import __version__

SERVICE = yaml.safe_load((ROOT / "packaging/compose/compose.yaml").read_text())["services"]["holdfast"]


def test_image_has_the_current_version_and_is_never_pulled() -> None:
    assert SERVICE["image"] == f"localhost/holdfast:{__version__}"
    assert SERVICE["pull_policy"] == "never"


def test_only_the_api_is_published_and_only_on_loopback() -> None:
    assert SERVICE["ports"] == ["127.0.0.1:8200:8200"]


def test_ca_is_in_the_variable_that_both_commands_read() -> None:
    assert SERVICE["environment"]["VAULT_CACERT"].endswith("/tls/ca.crt")


def test_service_has_a_health_check() -> None:
    assert SERVICE["healthcheck"]["test"] == ["CMD", "holdfast", "status"]
