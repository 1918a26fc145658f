"""The test files that CI collects."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

SEPARATE_SUITES = ("artifacts", "azure_clients", "controllers", "pods", "programs", "systemd")
"""The suites that CI omits, because they start a contained machine or need large installs."""


def find_test_files(root: Path = ROOT) -> set[str]:
    """Return the files that CI collects."""
    files = (file.relative_to(root) for file in root.glob("tests/*/**/test_*.py"))
    return {str(file) for file in files if file.parts[1] not in SEPARATE_SUITES and "node_modules" not in file.parts}
