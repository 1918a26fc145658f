"""Builds packages and a Debian root on the host, because a contained machine reaches no package index."""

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
NEXT_UI = "<!-- the next release -->"

_CACHE = Path(sys.prefix) / "systemd-debian"
"""Kept between runs, so that Debian is downloaded once."""

_PREPARE_ROOT = """
    export DEBIAN_FRONTEND=noninteractive LC_ALL=C TMPDIR=/tmp
    apt-get update --error-on=any
    apt-get install -y --no-install-recommends systemd-sysv sudo iproute2 curl jq man-db bash-completion zsh
    apt-get clean
    apt-get satisfy -y --download-only "$0"
    echo node > /etc/hostname
    useradd --create-home --shell /bin/bash admin
    echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
"""


def build_package(directory: Path) -> Path:
    """Return the package in HOLDFAST_TEST_PACKAGE, or build one from the checkout."""
    if existing := os.environ.get("HOLDFAST_TEST_PACKAGE"):
        return Path(existing)
    subprocess.run(["make", "-C", ROOT, "wheels", f"DIST={directory}"], check=True)
    (wheel,) = directory.glob("holdfast_secrets-*.whl")
    subprocess.run([ROOT / "packaging/linux/build", wheel, directory], check=True)
    (package,) = directory.glob("*.deb")
    return package


def build_next_package(package: Path, directory: Path) -> Path:
    """Return a later release of the package, which differs in its version and in a file of the web UI."""
    script = f"""
        dpkg-deb --raw-extract "$0" next
        sed -i 's/^Version: .*/Version: {NEXT_VERSION}/' next/DEBIAN/control
        code=$(echo next/usr/lib/holdfast/package/lib/*/site-packages/holdfast)
        sed -i 's/^__version__ = .*/__version__ = "{NEXT_VERSION}"/' $code/__init__.py
        rm $code/__pycache__/__init__.*
        echo '{NEXT_UI}' >> $code/gateways/ui/static/index.html
        dpkg-deb -Znone --build next next.deb
        rm -r next
    """
    subprocess.run(["sh", "-ec", script, package], cwd=directory, check=True)
    return directory / "next.deb"


def build_root(package: Path) -> Path:
    """Return the archive of a minimal Debian with systemd. The package's dependencies are only in apt's cache."""
    depends = subprocess.check_output(["dpkg-deb", "--field", package, "Depends"], text=True).strip()
    base = _CACHE / "base.tar"
    archive = _CACHE / f"{hashlib.sha256((depends + _PREPARE_ROOT).encode()).hexdigest()[:16]}.tar"
    if archive.exists():
        return archive
    _CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=_CACHE) as work:
        if not base.exists():
            subprocess.run([ROOT / "packaging/build-base", f"{work}/base.tar"], check=True)
            Path(work, "base.tar").rename(base)
        script = """
            mkdir -m 755 root
            tar -xf "$0" -C root
            cp /etc/resolv.conf /etc/hosts root/etc/
            unshare --pid --mount-proc=root/proc --kill-child sh -ec \
                'mount --rbind /dev root/dev; exec chroot root sh -ec "$0" "$1"' "$1" "$2"
            tar -cf root.tar -C root .
        """
        subprocess.run(["sh", "-ec", script, base, _PREPARE_ROOT, depends], cwd=work, check=True)
        Path(work, "root.tar").rename(archive)
    return archive
