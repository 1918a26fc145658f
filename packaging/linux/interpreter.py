"""Writes the Python of the packages and the image: `interpreter.py [--with-venv] ARCHITECTURE DIRECTORY`.

It needs micromamba and patchelf. The result runs from any directory. Its compiled-in paths are below `_PREFIX`, which
only root can write.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

_ROOT = Path(__file__).resolve().parents[2]
_REQUIREMENTS = _ROOT / "requirements"
_PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
_PREFIX = "/usr/lib/holdfast"
"""OpenSSL reads its CAs from `ssl` in this directory, which postinst and the Containerfile link to the system's."""
_PYTHON = f"python{(_ROOT / '.python-version').read_text().strip()}"
_STANDARD_LIBRARY = f"lib/{_PYTHON}"
_OMITTED = (
    *("__pycache__", "*.orig", "config-3.*", "site-packages", "test", "_test*"),
    *("_ctypes_test.*", "_xxtestfuzz.*", "xxlimited*", "idlelib", "tkinter", "_tkinter.*", "turtle*"),
    *("curses", "_curses*", "readline.*", "_uuid.*"),  # their libraries are not bundled; uuid works without
)
_VENV_MODULES = ("ensurepip", "venv")
_TIME_ZONES = "/usr/share/zoneinfo"

Record = dict[str, Any]
"""What micromamba records about an installed package."""


def _run(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True)  # noqa: S603


def _download(architecture: str, environment: Path) -> list[Record]:
    pins = _REQUIREMENTS / f"python-{architecture}.yaml"
    _run(
        *("micromamba", "create", "-q", "-y", "-p", environment, "-f", pins, "--no-deps"),
        *("--override-channels", "-c", "conda-forge", "--platform", _PLATFORMS[architecture]),
        *("--relocate-prefix", _PREFIX, "--always-copy"),
    )
    records = [json.loads(file.read_text()) for file in sorted(environment.glob("conda-meta/*.json"))]
    records = [record for record in records if record["name"] != "pip"]  # micromamba adds it; it is not copied
    if {record["sha256"] for record in records} != set(re.findall(r"sha256=(\w+)", pins.read_text())):
        sys.exit(f"micromamba did not install exactly the packages in {pins}. Give each line a build and a hash.")
    return records


def _copy_python(environment: Path, target: Path, omitted: tuple[str, ...]) -> None:
    shutil.copytree(
        environment / _STANDARD_LIBRARY, target / _STANDARD_LIBRARY, ignore=shutil.ignore_patterns(*omitted)
    )
    (target / "bin").mkdir()
    shutil.copy(environment / "bin" / _PYTHON, target / "bin/python")
    for name in ("python3", _PYTHON):
        (target / "bin" / name).symlink_to("python")
    # As in a virtual environment, the packages in a user's ~/.local cannot replace the locked ones.
    (target / "pyvenv.cfg").write_text("include-system-site-packages = false\n")
    for file in (target / _STANDARD_LIBRARY).glob("_sysconfigdata_*.py"):
        file.write_text(f"{file.read_text()}\nbuild_time_vars['TZPATH'] = {_TIME_ZONES!r}\n")


def _copy_libraries(environment: Path, target: Path) -> None:
    """Copy the libraries that the standard library needs, under names that no other program asks for.

    A process loads one library for each name. Under its own name, the bundled OpenSSL would therefore replace the
    system's in a PKCS#11 module, in Kerberos and in a Python plugin's native code.
    """
    pending = list(target.glob(f"{_STANDARD_LIBRARY}/lib-dynload/*.so"))
    while pending:
        file = pending.pop()
        for name in _run("patchelf", "--print-needed", file).split():
            original = environment / "lib" / name
            if not original.exists():  # the system's
                continue
            private = target / "lib" / name.replace(".so", "-holdfast.so", 1)
            if not private.exists():
                shutil.copyfile(original, private)
                _run("patchelf", "--set-soname", private.name, private)
                pending.append(private)
            _run("patchelf", "--replace-needed", name, private.name, file)


def _describe(record: Record) -> dict[str, Any]:
    name = record["name"]
    qualifiers = f"build={record['build']}&channel=conda-forge&subdir={record['subdir']}"
    return {
        "type": "application" if name == "python" else "library",
        "name": name,
        "version": record["version"],
        "purl": f"pkg:conda/{name}@{record['version']}?{qualifiers}",
        "licenses": [{"expression": record["license"]}],
        "hashes": [{"alg": "SHA-256", "content": record["sha256"]}],
    }


def _write_notices(records: list[Record], target: Path) -> None:
    for record in records:
        if record["license"] != "blessing":  # SQLite is in the public domain, and its package has no text
            shutil.copytree(Path(record["link"]["source"], "info/licenses"), target / "licenses" / record["name"])
    bom = {"bomFormat": "CycloneDX", "specVersion": "1.6", "components": [_describe(record) for record in records]}
    (target / "interpreter.cdx.json").write_text(json.dumps(bom, indent=1) + "\n")


def write_interpreter(architecture: str, target: Path, *, with_venv: bool) -> None:
    """Write Python, its libraries, their licenses and their bill of materials to a new directory."""
    with tempfile.TemporaryDirectory() as work:
        environment = Path(work, "python")
        records = _download(architecture, environment)
        _copy_python(environment, target, _OMITTED if with_venv else _OMITTED + _VENV_MODULES)
        _copy_libraries(environment, target)
        _write_notices(records, target)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("architecture", choices=_PLATFORMS)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--with-venv", action="store_true", help="keep the modules that create a virtual environment")
    arguments = parser.parse_args()
    write_interpreter(arguments.architecture, arguments.directory, with_venv=arguments.with_venv)
