"""The one way to skip a test: it needs a program that is not installed, or root.

Call `require` where the program is used, or mark the test `@pytest.mark.requires("git", "root")`. The closing summary
counts the skipped tests by reason, and with `--no-skips` any skip fails the run. A new program also needs a line in
tests/install-system-deps.
"""

import functools
import os
import pwd
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]

_VENV = Path(sys.prefix)
_NEEDS = "needs "

_FILES = {
    "softhsm2": [
        Path(folder, "libsofthsm2.so") for folder in ("/usr/lib/softhsm", "/usr/lib64/pkcs11", "/usr/local/lib/softhsm")
    ],
    "mysql-server": [_VENV / "mysql/bin/mysqld"],  # on Debian, mysqld in PATH is MariaDB
    "mongodb": [_VENV / "mongodb/bin/mongod"],
    "valkey": [_VENV / "valkey/bin/valkey-server"],
    "uv": [_VENV / "bin/uv"],  # the locked version
    "actionlint": [_VENV / "actionlint/bin/actionlint"],
    "consul": [_VENV / "consul/bin/consul"],
    "coredns": [_VENV / "coredns/bin/coredns"],
    "manual-site": [ROOT / "site/searchindex.js"],  # built by `make docs`
    "pod-images": [_VENV / "pod-images"],  # built by `make test-pods`
    "vault-1.1": [_VENV / "vault-1.1/bin/vault"],
    "vault-1.19": [_VENV / "vault-1.19/bin/vault"],  # installed by `make vault-versions`
    "vault-2.0": [_VENV / "vault-2.0/bin/vault"],  # installed by `make vault-versions`
    "node-modules": [ROOT / "tests/clients/node/node_modules"],
    "axe-core": [ROOT / "ui/node_modules/axe-core/axe.min.js"],
    "vault-client-go": [_VENV / "vault-client-go"],
    "vault-test-plugin": [_VENV / "vault-test-plugin"],
    "vault-plugin-secrets-kv": [_VENV / "vault-plugin-secrets-kv"],  # built by `make test-exhaustive`
    "vault-client-rust": [_VENV / "rust/debug/vault-client-rust"],  # built by `make test-exhaustive`
    "azure-cli": [_VENV / "azure-cli/bin/az"],  # these three are installed by `make test-azure-clients`
    "azure-java": [_VENV / "azure-java"],
    "azure-node-modules": [ROOT / "tests/clients/azure/node_modules"],
    "programs": [_VENV / "programs"],  # installed by `make test-programs`
    "controllers": [_VENV / "controllers"],  # built by `make test-controllers`
    "rsyslog-relp": [*Path("/usr/lib").glob("*/rsyslog/omrelp.so")],
    "java-libraries": [_VENV / "java-libraries"],
    "terraform-provider-aws": [_VENV / "terraform-aws/plugins"],  # installed by `make test-exhaustive`
    "docker-cli": [_VENV / "docker-cli/bin/docker"],
    "docker-compose": [_VENV / "compose/bin/docker-compose"],  # installed by `make test-exhaustive`, or with PODS=1
    "terraform-provider-vault": [_VENV / "terraform/plugins"],
}
"""Prerequisites that are not found by a search of PATH, with their possible locations."""


def require(name: str) -> str:
    """Return the path of a program, or skip the calling test if it is absent.

    Three names are privileges: "root", "login shell", and "namespaces" for root or unprivileged user namespaces."""
    found = _find(name)
    if found is None:
        pytest.skip(_NEEDS + name)
    return found


def is_available(name: str) -> bool:
    """Return whether `require` finds a program."""
    return _find(name) is not None


def _find(name: str) -> str | None:
    if name == "root":
        return name if os.geteuid() == 0 else None
    if name == "login shell":
        shell = pwd.getpwuid(os.geteuid()).pw_shell
        return None if Path(shell).name in ("nologin", "false") else shell
    if name == "namespaces":
        return name if _can_create_namespaces() else None
    if name in _FILES:
        return next((str(path) for path in _FILES[name] if path.exists()), None)
    installed = [
        _VENV / prefix / "bin"
        for prefix in ("vault", "helm", "kubectl", "kubernetes", "rabbitmq", "terraform", "go", "newest-python")
    ]
    postgres = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: -float(path.parent.name))
    system = [os.environ.get("PATH", os.defpath), *postgres, "/usr/local/sbin", "/usr/sbin", "/sbin"]
    # The system comes first: a conda prefix also has programs such as openssl, which tests run by name.
    return shutil.which(name, path=os.pathsep.join(map(str, [*system, *installed])))


@functools.cache
def _can_create_namespaces() -> bool:
    """Many containers and some distributions deny this to ordinary users."""
    command = [require("unshare"), "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true"]
    return os.geteuid() == 0 or subprocess.run(command, capture_output=True, check=False).returncode == 0


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--no-skips", action="store_true", help="fail if any test is skipped")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "requires(*names): call `require` with each name before the test is set up")
    config.pluginmanager.register(_Skips(config))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("requires"):
        for name in marker.args:
            require(name)


class _Skips:
    """Counts skipped tests. Under xdist, the controller receives the reports of all workers."""

    def __init__(self, config: pytest.Config) -> None:
        self._forbidden = config.getoption("--no-skips")
        self._reasons: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.skipped:
            reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
            self._reasons[reason.removeprefix("Skipped: ")] += 1

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self.pytest_runtest_logreport(report)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._forbidden and self._reasons and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not self._reasons:
            return
        write = terminalreporter.write_line
        terminalreporter.section(f"skipped tests: {self._reasons.total()}", yellow=True)
        for reason, count in sorted(self._reasons.items()):
            write(f"{count:5}  {reason}")
        privileges = {_NEEDS + "root", _NEEDS + "namespaces"}
        if self._reasons.keys() - privileges:
            write("To install the missing programs, run `make system-deps`.")
        if self._reasons.keys() & privileges:
            write("To include the tests that need root or namespaces, run the same command as root.")
        if self._forbidden:
            write("FAILED: --no-skips does not allow skipped tests.", red=True)
