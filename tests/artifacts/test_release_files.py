"""Checks the files that `make dist` wrote. The bill of materials is compared with what dpkg and Python report."""

import hashlib
import json
import os
import re
import subprocess
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest
import yaml
from cryptography.hazmat.backends.openssl import backend
from support.locks import list_pins
from support.pytest_plugins.prerequisites import ROOT, require

from holdfast import __version__
from holdfast.client.local.node import free_ports

DIST = ROOT / os.environ.get("HOLDFAST_DIST", "dist")
SERVER_WHEEL = DIST / f"holdfast_secrets-{__version__}-py3-none-any.whl"
CLIENT_WHEEL = DIST / f"holdfast_client-{__version__}-py3-none-any.whl"
PACKAGE = DIST / f"holdfast_{__version__}_amd64.deb"
RPMS = {
    PACKAGE: DIST / f"holdfast-{__version__}-1.x86_64.rpm",
    DIST / f"holdfast_{__version__}_arm64.deb": DIST / f"holdfast-{__version__}-1.aarch64.rpm",
}
"""The .rpm that has the files of each .deb."""
PACKAGES = [*RPMS, *RPMS.values()]
IMAGES = {name: DIST / f"holdfast-{__version__}-{name}.oci.tar" for name in os.environ.get("IMAGES", "amd64").split()}
CHART = DIST / f"holdfast-{__version__}-chart.tgz"
COMPOSE_FILE = DIST / "compose.yaml"
MANUAL = DIST / f"holdfast-{__version__}-manual.tar.gz"
BOM = DIST / f"holdfast-{__version__}.cdx.json"
DESCRIBED = {SERVER_WHEEL, CLIENT_WHEEL, *PACKAGES, *IMAGES.values(), COMPOSE_FILE, CHART, MANUAL}
PYTHON_VERSION = (ROOT / ".python-version").read_text().strip()
SYSTEM_LIBRARIES = r"(ld-linux-.*|lib(c|dl|m|pthread|resolv|rt|util|gcc_s|stdc\+\+|z))\.so\.\d"
"""glibc, and the packages' other dependencies."""

Packages = set[tuple[str, str]]


def run(*command: str | Path, cwd: Path = DIST) -> str:
    return subprocess.check_output(command, cwd=cwd, text=True)


def parse_packages(text: str) -> Packages:
    """Parse the lines of the form NAME VERSION."""
    return {(re.sub(r"[-_.]+", "-", name).lower(), version) for name, version in map(str.split, text.splitlines())}


def list_declared(file: Path, ecosystem: str) -> Packages:
    """Return the packages that the bill of materials lists for a file."""
    (references,) = (entry["dependsOn"] for entry in read_bom()["dependencies"] if entry["ref"] == file.name)
    found = re.findall(rf"(?m)^pkg:{ecosystem}/([^@]+)@([^?\n]+)", "\n".join(references))
    return parse_packages("\n".join(unquote(f"{name} {version}") for name, version in found))


def read_bom() -> Any:
    return json.loads(BOM.read_text())


def list_python_packages(root: Path) -> Packages:
    """Return every distribution in a file system, including those that another one vendors."""
    headers = [file.read_text().partition("\n\n")[0] for file in root.glob("**/*.dist-info/METADATA")]
    fields = [dict(re.findall(r"(?m)^(Name|Version): (.*)", header)) for header in headers]
    return parse_packages("\n".join(f"{field['Name']} {field['Version']}" for field in fields))


def list_locked() -> Packages:
    pins = list_pins("full").items()
    return parse_packages("\n".join(map(" ".join, pins))) | {("holdfast-secrets", __version__)}


@pytest.fixture(scope="module")
def buildah(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., str]]:
    require("root")
    storage = tmp_path_factory.mktemp("storage")
    command = [require("buildah"), "--root", storage / "root", "--runroot", storage / "run", "--storage-driver", "vfs"]
    yield lambda *arguments: run(*command, *arguments).strip()
    run(*command, "rm", "--all")
    run(*command, "rmi", "--all", "--force")


@pytest.fixture(scope="module", params=IMAGES)
def architecture(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def image(architecture: str) -> Path:
    return IMAGES[architecture]


@pytest.fixture(scope="module")
def image_root(buildah: Callable[..., str], image: Path) -> Path:
    """The image's files, loaded through Docker's manifest. `packaging/test-image` loads the OCI index."""
    loaded = buildah("pull", "-q", f"docker-archive:{image}")
    return Path(buildah("mount", buildah("from", "--pull-never", loaded)))


@pytest.fixture(scope="module", params=RPMS, ids=lambda file: file.name)
def package(request: pytest.FixtureRequest) -> Path:
    return request.param


@pytest.fixture(scope="module")
def package_root(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("package")
    run("dpkg-deb", "--extract", package, root)
    return root


def test_checksums_cover_exactly_the_release() -> None:
    assert set(DIST.iterdir()) == {*DESCRIBED, BOM, DIST / "SHA256SUMS"}
    checked = run("sha256sum", "--check", "--strict", "SHA256SUMS").splitlines()
    assert sorted(checked) == sorted(f"{file.name}: OK" for file in (*DESCRIBED, BOM))


def test_bom_has_the_digest_of_each_file() -> None:
    components = read_bom()["components"]
    declared = {entry["name"]: entry["hashes"][0]["content"] for entry in components if entry["type"] == "file"}
    assert declared == {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in DESCRIBED}


def test_bom_assigns_each_component_to_a_file() -> None:
    bom = read_bom()
    referenced = {reference for entry in bom["dependencies"] for reference in entry["dependsOn"]}
    assert sorted(component["bom-ref"] for component in bom["components"]) == sorted(referenced)


def test_bom_lists_the_debian_packages_of_the_image(image: Path, image_root: Path) -> None:
    installed = run("dpkg-query", f"--admindir={image_root}/var/lib/dpkg", "-W", "-f=${Package} ${Version}\n")
    assert "ca-certificates " in installed
    assert list_declared(image, "deb/debian") == parse_packages(installed)


def test_bom_lists_the_python_packages_of_the_image(image: Path, image_root: Path) -> None:
    assert list_locked() <= list_declared(image, "pypi") == list_python_packages(image_root)


def test_bom_lists_the_interpreter_of_the_image(architecture: str, image: Path, image_root: Path) -> None:
    declared = list_declared(image, "conda")
    assert declared == list_declared(DIST / f"holdfast_{__version__}_{architecture}.deb", "conda")
    version = dict(declared)["python"]
    assert version.startswith(f"{PYTHON_VERSION}.")
    assert f"version = {version}" in (image_root / "opt/holdfast/pyvenv.cfg").read_text().splitlines()


def test_bom_lists_the_python_packages_of_the_linux_packages(package: Path, package_root: Path) -> None:
    for file in (package, RPMS[package]):
        assert list_locked() <= list_declared(file, "pypi") == list_python_packages(package_root)


def test_bom_lists_the_interpreter_and_its_openssl_with_their_licenses(package: Path, package_root: Path) -> None:
    bundle = package_root / "usr/lib/holdfast/package"
    declared = dict(list_declared(package, "conda"))
    assert f"{declared['python']}\0".encode() in (bundle / "bin/python").read_bytes()
    assert f"OpenSSL {declared['openssl']} ".encode() in (bundle / "lib/libcrypto-holdfast.so.3").read_bytes()
    assert list_declared(RPMS[package], "conda") == set(declared.items())
    licenses = {entry["name"]: entry["licenses"] for entry in read_bom()["components"] if ":conda/" in entry["bom-ref"]}
    assert licenses["python"] == [{"expression": "Python-2.0"}]
    assert licenses["openssl"] == [{"expression": "Apache-2.0"}]
    assert "PYTHON SOFTWARE FOUNDATION LICENSE" in (bundle / "licenses/python/LICENSE").read_text()
    assert "Apache License" in (bundle / "licenses/openssl/LICENSE.txt").read_text()


def test_rpm_has_the_files_of_the_deb(package: Path, package_root: Path) -> None:
    listing = run("rpm", "--query", "--package", "--queryformat", "[%{FILEDIGESTS} %{FILENAMES}\n]", RPMS[package])
    listing = listing.replace("/zsh/site-functions/", "/zsh/vendor-completions/")
    files = [file for file in package_root.rglob("*") if file.is_file() and not file.is_symlink()]
    assert {line for line in listing.splitlines() if not line.startswith(" ")} == {
        f"{hashlib.sha256(file.read_bytes()).hexdigest()} /{file.relative_to(package_root)}"
        for file in files
        if not file.match("lintian/overrides/*")
    }


def test_native_code_needs_only_glibc_2_28_and_the_declared_libraries(package: Path, package_root: Path) -> None:
    binaries = [*package_root.rglob("*.so"), *package_root.rglob("*.so.*"), *package_root.rglob("bin/python")]
    report = run("readelf", "--wide", "--file-header", "--dynamic", "--version-info", *binaries)
    machine = "AArch64" if "arm64" in package.name else "Advanced Micro Devices X86-64"
    assert set(re.findall(r"Machine: +(.*)", report)) == {machine}
    assert max(map(int, re.findall(r"Name: GLIBC_2\.(\d+)\S* +Flags", report))) <= 28
    assert max(map(int, re.findall(r"Name: GLIBCXX_3\.4\.(\d+) +Flags", report))) <= 25  # GCC 8
    from_system = set(re.findall(r"Shared library: \[(.*)\]", report)) - {file.name for file in binaries}
    assert [name for name in from_system if not re.fullmatch(SYSTEM_LIBRARIES, name)] == []
    search_paths = ":".join(re.findall(r"Library r(?:un)?path: \[(.*)\]", report)).split(":")
    assert [path for path in search_paths if not path.startswith("$ORIGIN")] == []


@pytest.mark.parametrize("file", [*IMAGES.values(), *PACKAGES], ids=lambda file: file.name)
def test_bom_lists_the_openssl_that_cryptography_links_statically(file: Path) -> None:
    assert ("openssl", backend.openssl_version_text().split()[1]) in list_declared(file, "generic")
    assert "openssl-sys" in dict(list_declared(file, "cargo"))


def test_bom_lists_the_npm_packages_of_the_web_ui() -> None:
    bundled = set(json.loads((ROOT / "ui/package.json").read_text())["dependencies"].items())
    assert bundled
    with_ui = (SERVER_WHEEL, *PACKAGES, *IMAGES.values())
    for file in DESCRIBED:
        assert list_declared(file, "npm") == (bundled if file in with_ui else set()), file.name


def check_contains_the_released_wheel(root: Path) -> None:
    with zipfile.ZipFile(SERVER_WHEEL) as wheel:
        expected = {name: wheel.read(name) for name in wheel.namelist() if name.startswith("holdfast/")}
    (installed,) = {path.resolve().parent for path in root.glob("**/holdfast_secrets-*.dist-info")}
    assert [name for name, content in expected.items() if (installed / name).read_bytes() != content] == []


def test_image_contains_the_released_wheel(image_root: Path) -> None:
    check_contains_the_released_wheel(image_root / "opt")


def test_package_contains_the_released_wheel(package_root: Path) -> None:
    check_contains_the_released_wheel(package_root)


def test_image_declares_and_has_its_architecture(architecture: str, image: Path, image_root: Path) -> None:
    (manifest,) = json.loads(run("tar", "-xOf", image, "manifest.json"))
    assert json.loads(run("tar", "-xOf", image, manifest["Config"]))["architecture"] == architecture
    assert (
        run("dpkg-query", f"--admindir={image_root}/var/lib/dpkg", "-W", "-f=${Architecture}", "dpkg") == architecture
    )


def test_image_has_no_settings_of_the_build_machine(image_root: Path) -> None:
    for name in ("etc/resolv.conf", "etc/pip.conf", "run/host-ca.crt", "var/log/bootstrap.log"):
        assert not (image_root / name).exists() or not (image_root / name).read_bytes(), name
    assert (image_root / "etc/hostname").read_text() == "localhost\n"


def test_node_in_the_image_keeps_a_secret_across_a_restart(architecture: str, image: Path) -> None:
    emulator = [ROOT / "packaging/emulate-arm64"] if architecture == "arm64" else []
    run("env", f"PORT={free_ports(1)[0]}", *emulator, ROOT / "packaging/test-image", image)


def test_compose_file_names_the_image_in_the_archive(image: Path) -> None:
    name = yaml.safe_load(COMPOSE_FILE.read_text())["services"]["holdfast"]["image"]
    (manifest,) = json.loads(run("tar", "-xOf", image, "manifest.json"))
    assert manifest["RepoTags"] == [name]


def test_chart_archive_has_the_chart_of_this_version() -> None:
    source = ROOT / "packaging/helm"
    with tarfile.open(CHART) as archive:
        assert set(archive.getnames()) >= {str(file.relative_to(source)) for file in source.glob("holdfast/*/*")}
        description = archive.extractfile("holdfast/Chart.yaml")
        assert description is not None
        assert yaml.safe_load(description)["appVersion"] == __version__


def test_manual_archive_has_every_page_and_the_search_index() -> None:
    pages = {str(page.relative_to(ROOT).with_suffix(".html")) for page in ROOT.glob("docs/**/*.md")}
    with tarfile.open(MANUAL) as archive:
        names = {name.removeprefix(f"holdfast-{__version__}-manual/") for name in archive.getnames()}
    assert names >= {*pages, "index.html", "searchindex.js"}
