"""Only the nodes of `make run` may write an audit log inside the checkout."""

from pathlib import Path

import pytest

from holdfast.audit_devices.common.destinations import Destinations
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.audit import settings as audit_settings

PACKAGE = Path(audit_settings.__file__).parents[2]


def check(config_file: Path, log: str) -> None:
    Destinations(tuple(map(str, audit_settings.program_paths(config_file)))).check_path(PACKAGE / log, "file_path")


def test_demo_node_may_log_to_the_demo_directory_but_not_to_source_directories() -> None:
    check(PACKAGE / ".demo/node-1/node.yaml", ".demo/audit/node-1.log")
    with pytest.raises(FailedPrecondition):
        check(PACKAGE / ".demo/node-1/node.yaml", "core/audit.log")


@pytest.mark.parametrize("log", [".demo/audit/node-1.log", "audit.log"])
def test_other_node_may_not_log_inside_the_checkout(tmp_path: Path, log: str) -> None:
    with pytest.raises(FailedPrecondition):
        check(tmp_path / "node.yaml", log)
