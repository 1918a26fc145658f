"""Project rules that a linter cannot check. Run like any other test."""

import importlib
import re
import subprocess
import sys
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from support.checkout import tracked

ROOT = Path(__file__).resolve().parents[3]
FOLDERS = ["proto", "common", "storage", "cluster", "core", "engines", "auth", "audit_devices", "gateways"]
FOLDERS += ["server", "client", "chaos", "benchmarks"]


def sources() -> list[Path]:
    return [path for path in tracked("*.py") if "_pb2" not in path.name]


def test_every_code_folder_is_a_subpackage() -> None:
    for folder in FOLDERS:
        link = ROOT / "src" / "holdfast" / folder
        assert link.is_symlink(), folder
        assert link.resolve() == ROOT / folder
    packaged = {p.parent for p in sources() if p.parts[len(ROOT.parts)] in FOLDERS}
    assert all((folder / "__init__.py").exists() for folder in packaged), "a folder with code lacks __init__.py"


def test_every_module_has_a_docstring() -> None:
    silent = [
        str(path.relative_to(ROOT))
        for path in sources()
        if path.stat().st_size and not path.read_text().lstrip().startswith(('"""', 'r"""', "#!"))
    ]
    assert not silent


def test_only_the_named_drivers_import_the_dangerous_libraries() -> None:
    owners = {
        "ldap3": "core/plugin/helpers/ldap_library.py",
        "rocksdict": "storage/rocksdb.py",
        "pysyncobj": "cluster/raft/",
        "OpenSSL": "gateways/http/tls.py",
    }
    for library, owner in owners.items():
        pattern = re.compile(rf"^\s*(import|from)\s+{library}\b", re.MULTILINE)
        for path in sources():
            name = str(path.relative_to(ROOT))
            if not name.startswith(("tests/", owner)):
                assert not pattern.search(path.read_text()), f"{name} imports {library}; only {owner} may"


def test_no_test_is_skipped_silently() -> None:
    for path in tracked("tests/*.py"):
        for line in path.read_text().splitlines():
            if path.name not in ("test_project_rules.py", "prerequisites.py"):
                assert not re.search(r"pytest\.(mark\.)?(skip|xfail|importorskip)", line), f"{path}: use `require`"


def test_generated_stubs_describe_the_protos() -> None:
    """CI also compares the text with what `make proto` writes; that needs a generator in a separate environment."""
    command = [Path(sys.executable).with_name("buf"), "build", "--exclude-source-info", "--exclude-imports"]
    built = subprocess.run([*command, "--as-file-descriptor-set", "-o", "-"], cwd=ROOT, capture_output=True, check=True)
    files = FileDescriptorSet.FromString(built.stdout).file
    assert len(files) == len(list((ROOT / "proto" / "v1").glob("*.proto")))
    for file in files:
        stub = importlib.import_module(file.name.removesuffix(".proto").replace("/", ".") + "_pb2")
        generated = FileDescriptorProto.FromString(stub.DESCRIPTOR.serialized_pb)
        expected = re.sub(r" *json_name: .*\n", "", str(file))  # which protoc leaves out of Python stubs
        assert str(generated) == expected, f"{file.name}: run 'make proto'"
