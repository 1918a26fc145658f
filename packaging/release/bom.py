"""Writes a release's CycloneDX bill of materials: `bom.py DIRECTORY VERSION COMMIT`.

Each file of the release is a component, whose dependencies are the packages that it contains. Syft finds those in the
images and the Linux packages. It cannot recognize bundled JavaScript, which therefore comes from the lock files.
"""

import base64
import hashlib
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import uuid
import zipfile
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote

from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

Component = dict[str, Any]

_ROOT = Path(__file__).resolve().parents[2]
_SCHEMA = SchemaVersion.V1_6
_CATALOGERS = "dpkg-db-cataloger,python-installed-package-cataloger"
_WHEEL_BOMS = "*.dist-info/sboms/*.json"
"""Where a wheel declares its native libraries (PEP 770). Syft does not recognize most of these files' names."""
_INTERPRETER_BOM = "usr/lib/holdfast/*/interpreter.cdx.json"
_DEBIAN_ARCHITECTURES = {".x86_64": "amd64", ".aarch64": "arm64"}
_LICENSES = [{"license": {"id": "Apache-2.0"}}]
_MANUAL_ASSETS = ("furo", "pygments", "sphinx", "sphinx-copybutton")
"""The packages whose scripts and styles are copied into the manual."""


def _run_syft(*arguments: str) -> Any:
    environment = os.environ | {"SYFT_CHECK_FOR_APP_UPDATE": "false", "SYFT_FILE_METADATA_SELECTION": "none"}
    return json.loads(subprocess.check_output(["syft", *arguments], env=environment))  # noqa: S603, S607


def _scan(source: str) -> list[Component]:
    output = f"cyclonedx-json@{_SCHEMA.to_version()}"
    report = _run_syft("scan", "-q", source, "--override-default-catalogers", _CATALOGERS, "-o", output)
    components: list[Component] = report["components"]
    for component in components:
        # Syft's references and locations are specific to one scan, but several files contain the same package.
        component["bom-ref"] = component.get("purl") or f"{component['name']}@{component.get('version', '')}"
        component.pop("properties", None)
    return components


def _list_native_libraries(wheel_bom: bytes) -> Iterator[Component]:
    for declared in json.loads(wheel_bom).get("components", []):
        purl = declared.get("purl", "")
        if purl and not purl.startswith("pkg:pypi/") and declared.get("scope") != "excluded":
            purl = re.sub(r"\?download_url=file:.*", "", purl)  # a directory of the machine that built the wheel
            details = {key: declared[key] for key in ("type", "name", "version", "licenses") if key in declared}
            yield {"bom-ref": purl, "purl": purl} | details


def _list_interpreter(interpreter_bom: bytes) -> list[Component]:
    return [{"bom-ref": component["purl"]} | component for component in json.loads(interpreter_bom)["components"]]


def _scan_image(image: Path) -> list[Component]:
    components = _scan(f"oci-archive:{image}")
    with tarfile.open(image) as archive:
        (manifest,) = json.load(_open_member(archive, "manifest.json"))
        for name in manifest["Layers"]:
            with tarfile.open(fileobj=_open_member(archive, name), mode="r|*") as layer:
                for member in layer:
                    if member.isfile() and Path(member.name).match(_WHEEL_BOMS):
                        components += _list_native_libraries(_open_member(layer, member).read())
                    elif member.isfile() and Path(member.name).match(_INTERPRETER_BOM):
                        components += _list_interpreter(_open_member(layer, member).read())
    return components


def _open_member(archive: tarfile.TarFile, member: str | tarfile.TarInfo) -> IO[bytes]:
    stream = archive.extractfile(member)
    assert stream is not None
    return stream


@cache
def _scan_debian_package(package: Path) -> list[Component]:
    with tempfile.TemporaryDirectory() as root:
        subprocess.run(["dpkg-deb", "--extract", package, root], check=True)  # noqa: S603, S607
        components = _scan(f"dir:{root}")
        for wheel_bom in Path(root).rglob(_WHEEL_BOMS):
            components += _list_native_libraries(wheel_bom.read_bytes())
        (interpreter_bom,) = Path(root).glob(_INTERPRETER_BOM)
        return components + _list_interpreter(interpreter_bom.read_bytes())


def _find_debian_package(rpm: Path) -> Path:
    """Return the .deb that has the same files as an .rpm."""
    architecture = _DEBIAN_ARCHITECTURES[rpm.suffixes[-2]]
    (package,) = rpm.parent.glob(f"*_{architecture}.deb")
    return package


def _describe_library(ecosystem: str, name: str, version: str) -> Component:
    purl = f"pkg:{ecosystem}/{quote(name)}@{version}"
    return {"bom-ref": purl, "type": "library", "name": name, "version": version, "purl": purl}


def _list_ui_packages(wheel: Path) -> list[Component]:
    """Return the npm packages in the web UI. The bundle in the wheel must name the same ones as the lock file."""
    with zipfile.ZipFile(wheel) as archive:
        licenses = archive.read("holdfast/gateways/ui/static/licenses.txt").decode()
    components = []
    for path, locked in json.loads((_ROOT / "ui/package-lock.json").read_text())["packages"].items():
        if not path or locked.get("dev"):
            continue
        name = path.rpartition("node_modules/")[2]
        if f"{name} {locked['version']}" not in licenses.splitlines():
            sys.exit(f"The web UI's bundle lacks {name} {locked['version']} of ui/package-lock.json. Run 'make ui'.")
        digest = base64.b64decode(locked["integrity"].removeprefix("sha512-")).hex()
        details = {"licenses": [{"expression": locked["license"]}], "hashes": [{"alg": "SHA-512", "content": digest}]}
        components.append(_describe_library("npm", name, locked["version"]) | details)
    return components


def _list_manual_packages() -> list[Component]:
    packages = tomllib.loads((_ROOT / "uv.lock").read_text())["package"]
    versions = {package["name"]: package.get("version") for package in packages}
    return [_describe_library("pypi", name, versions[name]) for name in _MANUAL_ASSETS]


def _list_contents(file: Path, ui: list[Component]) -> list[Component]:
    if file.match("holdfast_secrets-*.whl"):
        return [_describe_library("pypi", "holdfast-secrets", file.name.split("-")[1]), *ui]
    if file.match("holdfast_client-*.whl"):
        return [_describe_library("pypi", "holdfast-client", file.name.split("-")[1])]
    if file.match("*.deb"):
        return [*_scan_debian_package(file), *ui]
    if file.match("*.rpm"):
        return [*_scan_debian_package(_find_debian_package(file)), *ui]
    if file.match("*.oci.tar"):
        return [*_scan_image(file), *ui]
    if file.match("*-manual.tar.gz"):
        return _list_manual_packages()
    if file.match("*-chart.tgz") or file.name == "compose.yaml":
        return []
    sys.exit(f"The bill of materials cannot describe {file.name}. Add this kind of file to packaging/release/bom.py.")


def _describe_file(file: Path) -> Component:
    with file.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    return {"bom-ref": file.name, "type": "file", "name": file.name, "hashes": [{"alg": "SHA-256", "content": digest}]}


def build_bom(directory: Path, version: str, commit: str) -> dict[str, Any]:
    """Describe the files in a directory."""
    (wheel,) = directory.glob("holdfast_secrets-*.whl")
    ui = _list_ui_packages(wheel)
    files = sorted(directory.iterdir())
    components = {file.name: _describe_file(file) for file in files}
    dependencies = [{"ref": "holdfast", "dependsOn": list(components)}]
    for file in files:
        contents = {component["bom-ref"]: component for component in _list_contents(file, ui)}
        dependencies.append({"ref": file.name, "dependsOn": sorted(contents)})
        for reference, component in sorted(contents.items()):
            components[reference] = component | components.get(reference, {})
    syft = {"type": "application", "name": "syft", "version": _run_syft("version", "-o", "json")["version"]}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": _SCHEMA.to_version(),
        "serialNumber": uuid.uuid4().urn,
        "version": 1,
        "metadata": {
            "timestamp": datetime.now(UTC).isoformat(timespec="seconds"),
            "tools": {"components": [syft]},
            "component": {
                "bom-ref": "holdfast",
                "type": "application",
                "name": "holdfast",
                "version": version,
                "licenses": _LICENSES,
                "properties": [{"name": "holdfast:commit", "value": commit}],
            },
        },
        "components": list(components.values()),
        "dependencies": dependencies,
    }


def main(directory: str, version: str, commit: str) -> None:
    """Write the bill of materials beside the files, if it conforms to the schema."""
    text = json.dumps(build_bom(Path(directory), version, commit), indent=1) + "\n"
    if problem := JsonStrictValidator(_SCHEMA).validate_str(text):
        sys.exit(f"The bill of materials violates the CycloneDX schema: {problem}")
    Path(directory, f"holdfast-{version}.cdx.json").write_text(text)


if __name__ == "__main__":
    main(*sys.argv[1:])
