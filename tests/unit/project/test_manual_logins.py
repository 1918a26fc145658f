"""No page of the manual is tested as root, unless it tells its reader to use the root token."""

import re

import pytest
from support.checkout import ROOT
from support.manual.pages import names_root_token
from support.pytest_plugins.root_tokens import runs_manual

AS_ROOT = {
    "e2e/test_readme.py": ["../README", "getting-started/demo-cluster"],
    "integration/client/migration/test_cutover.py": ["getting-started/migrating-from-vault"],
    "pods/test_compose.py": ["recipes/docker"],
    "pods/test_unattended.py": ["operations/self-initialization"],
    "systemd/test_debian_package.py": ["getting-started/single-node"],
    "systemd/test_first_hour.py": ["getting-started/single-node"],
    "systemd/test_machines.py": ["getting-started/production-cluster"],
}
"""The tests whose root token is out of the plugin's sight, with the pages that name it."""

WITHOUT_LOGIN = {
    "azure_clients/test_azure_cli.py": "`az` has an application's credentials",
    "integration/cluster/seal/test_root_key_rotation.py": "the command needs no token",
    "integration/packaging/test_helm_values.py": "it renders values",
    "unit/client/scanning/test_scan_command.py": "the commands are local",
    "unit/core/plugin/conformance/test_writing_an_engine.py": "it imports the examples",
    "unit/project/test_documents.py": "it parses the commands",
    "unit/project/test_example_files.py": "it compares files",
    "unit/project/test_manual_logins.py": "it reads the pages' text",
    "unit/server/initialization/test_initialization_settings.py": "it parses settings",
}

_USES_LOGIN = re.compile(r"from support\.manual\.(?:administrator|logins) import|\.log_in\(\)")


def test_every_test_of_a_page_has_a_login_or_a_reason() -> None:
    tests = ROOT / "tests"
    sources = {file.relative_to(tests).as_posix(): file.read_text() for file in tests.rglob("test_*.py")}
    others = {name for name, source in sources.items() if runs_manual(source) and not _USES_LOGIN.search(source)}
    assert not others - AS_ROOT.keys() - WITHOUT_LOGIN.keys(), "use a login from support.manual.logins"
    assert AS_ROOT.keys() | WITHOUT_LOGIN.keys() <= sources.keys()


@pytest.mark.parametrize("page", sorted({page for pages in AS_ROOT.values() for page in pages}))
def test_page_that_runs_as_root_names_the_root_token(page: str) -> None:
    assert names_root_token(page)
