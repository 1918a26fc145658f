"""Builds packages and Debian roots on the host, because a contained machine reaches no package index."""

import hashlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from support.pytest_plugins.prerequisites import ROOT

from holdfast import __version__

_RELEASE, _, _PATCH = __version__.rpartition(".")
NEXT_VERSION = f"{_RELEASE}.{int(_PATCH) + 1}"
BUNDLED_PYTHON = f"python{(ROOT / '.python-version').read_text().strip()}"
"""The name of the package's interpreter, and of its standard library's directory."""
NEXT_UI = "<!-- the next release -->"
REMOVED_FILE = "gateways/ui/static/licenses.txt"
"""A file of this version's code that the next version lacks."""

SUITES = {11: "bullseye", 12: "bookworm", 13: "trixie"}

_CACHE = Path(sys.prefix) / "systemd-debian"
"""Kept between runs, so that Debian is downloaded once."""

_PREPARE_ROOT = """
    export DEBIAN_FRONTEND=noninteractive LC_ALL=C TMPDIR=/tmp
    dpkg --add-architecture arm64
    apt-get update --error-on=any
    apt-get install -y --no-install-recommends systemd-sysv sudo iproute2 curl jq man-db bash-completion zsh
    apt-get clean
    apt-get satisfy -y --download-only "$0"
    apt-get install -y --download-only --no-install-recommends $1
    echo node > /etc/hostname
    useradd --create-home --shell /bin/bash admin
    echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
"""
_DOWNLOADS = "softhsm2"
_DEBIAN_12_DOWNLOADS = "rpm qemu-user-static libc6:arm64 libstdc++6:arm64 zlib1g:arm64"


def build_package(directory: Path) -> Path:
    """Return the .deb for x86-64 in HOLDFAST_TEST_PACKAGE, or build it. The other three packages are beside it."""
    if existing := os.environ.get("HOLDFAST_TEST_PACKAGE"):
        return Path(existing)
    subprocess.run(["make", "-C", ROOT, "wheels", f"DIST={directory}"], check=True)
    (wheel,) = directory.glob("holdfast_secrets-*.whl")
    subprocess.run([ROOT / "packaging/linux/build", wheel, directory], check=True)
    return directory / f"holdfast_{__version__}_amd64.deb"


def find_rpm(package: Path) -> Path:
    """Return the .rpm that has the files of a .deb."""
    _, version, architecture = package.stem.split("_")
    machine = {"amd64": "x86_64", "arm64": "aarch64"}[architecture]
    return package.with_name(f"holdfast-{version}-1.{machine}.rpm")


def build_next_package(package: Path, directory: Path) -> Path:
    """Return a later release of the package, which differs in its version and in two files of the web UI."""
    script = f"""
        dpkg-deb --extract "$0" next
        code=$(echo next/usr/lib/holdfast/package/lib/{BUNDLED_PYTHON}/site-packages/holdfast)
        sed -i 's/^__version__ = .*/__version__ = "{NEXT_VERSION}"/' $code/__init__.py
        rm $code/__pycache__/__init__.* $code/{REMOVED_FILE}
        echo '{NEXT_UI}' >> $code/gateways/ui/static/index.html
        "$1/install-programs" programs
        PATH=$PWD/programs/bin:$PATH "$1/pack" next {NEXT_VERSION} amd64 .
        rm -r next programs
    """
    subprocess.run(["sh", "-ec", script, package, ROOT / "packaging/linux"], cwd=directory, check=True)
    return directory / f"holdfast_{NEXT_VERSION}_amd64.deb"


def build_root(package: Path, release: int) -> Path:
    """Return the archive of a minimal Debian with systemd and no Python. What tests install is in apt's cache."""
    depends = subprocess.check_output(["dpkg-deb", "--field", package, "Depends"], text=True).strip()
    downloads = f"{_DOWNLOADS} {_DEBIAN_12_DOWNLOADS}" if release == 12 else _DOWNLOADS
    digest = hashlib.sha256((depends + downloads + _PREPARE_ROOT).encode()).hexdigest()[:16]
    archive = _CACHE / f"{SUITES[release]}-{digest}.tar"
    if archive.exists():
        return archive
    script = """
        mkdir -m 755 root
        tar -xf "$0" -C root
        cp /etc/resolv.conf /etc/hosts root/etc/
        unshare --pid --mount-proc=root/proc --kill-child sh -ec \
            'mount --rbind /dev root/dev; exec chroot root sh -ec "$0" "$1" "$2"' "$1" "$2" "$3"
        tar -cf root.tar -C root .
    """
    base = _build_base(SUITES[release])
    with tempfile.TemporaryDirectory(dir=_CACHE) as work:
        subprocess.run(["sh", "-ec", script, base, _PREPARE_ROOT, depends, downloads], cwd=work, check=True)
        Path(work, "root.tar").rename(archive)
    return archive


def _build_base(suite: str) -> Path:
    archive = _CACHE / f"{suite}.tar"
    if archive.exists():
        return archive
    _CACHE.mkdir(exist_ok=True)
    script = """
        unshare --pid --mount-proc --kill-child debootstrap --variant=minbase "$0" root
        tar -cf base.tar -C root .
    """
    with tempfile.TemporaryDirectory(dir=_CACHE) as work:
        subprocess.run(["sh", "-ec", script, suite], cwd=work, check=True)
        Path(work, "base.tar").rename(archive)
    return archive
