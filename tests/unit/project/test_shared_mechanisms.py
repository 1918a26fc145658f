"""Jobs that many modules need have one implementation, in `common/`."""

import re
from functools import cache
from pathlib import Path

import pytest
from support.checkout import tracked

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = ("common", "storage", "cluster", "core", "engines", "auth", "audit_devices", "gateways", "server", "client")

MECHANISMS = {
    "common/files.py": (
        r"os\.fsync\(|os\.replace\b|(?:partial|temporary|fresh)\)?\.replace\(",
        {
            "client/agent/files.py": "sets the owner, and Windows permissions",
            "client/cli/commands/policy.py": "edits the user's source file, on any file system",
            "client/config.py": "checks the permissions before it writes the token",
            "client/contexts/store.py": "checks the permissions before it writes the token",
            "client/snapshot_files.py": "streams a snapshot",
            "cluster/snapshot/spool.py": "streams a snapshot",
            "server/diagnose/data_folder.py": "measures the latency",
            "server/process/upgrade_copy.py": "copies large files with their dates",
            "server/quorum_recovery/data_folders.py": "creates a report, also where hard links are not supported",
            "server/replication/recovery_log.py": "appends",
            "server/rollback/backup.py": "streams a snapshot",
            "server/snapshots/schedule.py": "streams a snapshot",
            "server/snapshots/targets.py": "streams a snapshot",
            "storage/rocksdb_home.py": "streams a snapshot",
        },
    ),
    "common/file_kinds.py": (
        r"S_IFMT\(|\.(?:exists|is_file|is_dir|is_fifo|is_socket|is_symlink)\(\)",
        {
            "audit_devices/common/destinations.py": "asks an entry of os.scandir, which raises errors",
            "client/config.py": "looks for a pipe, and reports an inaccessible file when it loads it",
            "core/audit_search/log_files.py": "belongs to the scanner, which imports no other package",
        },
    ),
    "common/padded_base64.py": (
        r"\bvalidate=True",
        {"cluster/seal/shares.py": "accepts only the canonical form"},
    ),
    "common/tls.py": (
        r"SSLContext\(",
        {
            "cluster/peer/tls.py": "connects only to nodes",
            "common/default_roots.py": "only parses certificates",
            "core/plugin/helpers/ldap.py": "only checks a key",
            "server/join/client.py": "connects only to nodes",
        },
    ),
    "common/tasks.py": (r"add_done_callback\(.*\.discard\)", {}),
    "common/unpadded_base64.py": (r"""b64encode\(.*strip\(b?["']=|-len\(.*\) % 4|b64decode\(.*==["']""", {}),
}
"""For each module, a pattern that reveals its job, and the other modules that may match, with the reason."""


@cache
def read_sources() -> dict[str, str]:
    paths = tracked(*(f"{package}/*.py" for package in PACKAGES))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


@pytest.mark.parametrize("module", MECHANISMS)
def test_no_other_module_repeats_a_shared_mechanism(module: str) -> None:
    pattern, exceptions = MECHANISMS[module]
    matching = {name for name, text in read_sources().items() if re.search(pattern, text)}
    assert matching == {module, *exceptions}, f"use {module}"
