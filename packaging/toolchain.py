"""Obtains uv and the Python of `.python-version`, without root. It needs only Python 3.11 or later.

toolchain.py uv FILE        write the uv of uv.lock to FILE
toolchain.py venv VENV UV   create a virtual environment, and keep the files that VENV already has

The variable PYTHON chooses the environment's interpreter. Every download is checked against a pinned hash.
"""

import hashlib
import importlib.util
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import tomllib
import urllib.request
import zipfile
from pathlib import Path
from typing import Any

_ROOT = Path(__file__).resolve().parents[1]
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_SYSTEM_CA_FILES = (Path("/etc/ssl/certs/ca-certificates.crt"), Path("/etc/pki/tls/certs/ca-bundle.crt"))
_DOWNLOAD_TIMEOUT_S = 180
_CONDA_PIP = "pip==26.2.1=pyh145f28c_0[sha256=0f7021cfb3ff454c91a5e28e1f5060906a52c6d1cde3f879a7d03ac33c28b1c3]"
"""micromamba adds pip to every Python, and would otherwise take the latest."""


def install_uv(target: Path) -> None:
    """Write the locked uv to a file, unless that is the locked version already."""
    packages = tomllib.loads((_ROOT / "uv.lock").read_text(encoding="utf-8"))["package"]
    (locked,) = (package for package in packages if package["name"] == "uv")
    if target.exists() and _read_output(target, "--version").split()[1:2] == [locked["version"]]:
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent) as name:
        work = Path(name)
        download = _download_with_pip if importlib.util.find_spec("pip") else _download_from_locked_address
        with zipfile.ZipFile(download(locked, work)) as wheel:
            program = Path(wheel.extract(f"uv-{locked['version']}.data/scripts/uv", work))
        program.chmod(0o755)
        program.replace(target)


def _download_with_pip(locked: dict[str, Any], directory: Path) -> Path:
    """Download the wheel for this machine. pip knows the machine's mirror and CAs, and checks the hash."""
    hashes = " ".join(f"--hash={wheel['hash']}" for wheel in locked["wheels"])
    requirement = directory / "requirement.txt"
    requirement.write_text(f"uv=={locked['version']} {hashes}\n")
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "download", "-q", "--require-hashes"]
    if not _run(*pip, "--only-binary=:all:", "-d", directory, "-r", requirement):
        sys.exit("Cannot download uv with pip, for the reason above. Correct that, and try again.")
    return next(directory.glob("*.whl"))


def _download_from_locked_address(locked: dict[str, Any], directory: Path) -> Path:
    """Download the wheel for this machine. That for musl is linked statically, so it runs on every Linux."""
    machine = platform.machine()
    wheels = [
        each for each in locked["wheels"] if "musllinux" in each["url"] and each["url"].endswith(f"_{machine}.whl")
    ]
    if sys.platform != "linux" or not wheels:
        sys.exit(
            f"Cannot choose a uv for {sys.platform} on {machine}. Install pip for {sys.executable}, and try again."
        )
    url, expected = wheels[0]["url"], wheels[0]["hash"]
    try:
        with urllib.request.urlopen(url, timeout=_DOWNLOAD_TIMEOUT_S) as response:  # noqa: S310 - from the lock
            content = response.read()
    except OSError as error:
        sys.exit(f"Cannot download {url}: {error}. To use a mirror, install and configure pip for {sys.executable}.")
    if f"sha256:{hashlib.sha256(content).hexdigest()}" != expected:
        sys.exit(f"{url} does not have the hash in uv.lock, so it was not installed. Check your proxy, and try again.")
    wheel = directory / "uv.whl"
    wheel.write_bytes(content)
    return wheel


def create_venv(venv: Path, uv: Path) -> None:
    """Create a virtual environment. If its Python must be downloaded, put that beside uv."""
    version = (_ROOT / ".python-version").read_text().strip()
    python = (
        os.environ.get("PYTHON")
        or _find_python(uv, version)
        or _install_with_micromamba(uv.parent / "conda", version)
        or _install_with_uv(uv, uv.parent / "python", version)
    )
    if not python:
        sys.exit(
            f"Python {version} is not installed, and its download failed for the reason above. Install it as"
            " docs/getting-started/install.md describes, or name it with PYTHON=PATH."
        )
    if not _run(uv, "venv", "-q", "--allow-existing", "--no-project", "--python", python, venv):
        sys.exit(f"Cannot create {venv} with {python}. Name a Python {version} with PYTHON=PATH.")


def _find_python(uv: Path, version: str, **variables: str) -> str:
    """Return the path of an installed Python, or ""."""
    return _read_output(uv, "python", "find", "--system", "--no-project", version, **variables)


def _install_with_micromamba(prefix: Path, version: str) -> str:
    """Install the Linux packages' Python from conda-forge. Return its path, or "" if that is impossible."""
    architecture = _ARCHITECTURES.get(platform.machine())
    if sys.platform != "linux" or not architecture or not shutil.which("micromamba"):
        return ""
    print(f"downloading Python {version} with micromamba into {prefix}", file=sys.stderr)
    pins = _ROOT / f"requirements/python-{architecture}.yaml"
    create = ["micromamba", "create", "-q", "-y", "--override-channels", "-c", "conda-forge", "--no-deps"]
    if not _run(*create, "-p", prefix, "-f", pins, _CONDA_PIP):
        return ""
    # Its OpenSSL looks for CAs only in the prefix.
    if ca_file := next(filter(Path.exists, _SYSTEM_CA_FILES), None):
        link = prefix / "ssl/cert.pem"
        link.unlink(missing_ok=True)
        link.symlink_to(ca_file)
    return str(prefix / f"bin/python{version}")


def _install_with_uv(uv: Path, directory: Path, version: str) -> str:
    """Install the Python whose hash is compiled into uv. Return its path, or "" if that is impossible."""
    print(f"downloading Python {version} with uv into {directory}", file=sys.stderr)
    variables = {"UV_PYTHON_INSTALL_DIR": str(directory)}
    if not _run(uv, "python", "install", "-q", "--no-bin", version, **variables):
        return ""
    return _find_python(uv, version, **variables)


def _run(*command: str | Path, **variables: str) -> bool:
    """Run a program with more environment variables, and return whether it succeeded."""
    return subprocess.call(command, env=os.environ | variables) == 0  # noqa: S603


def _read_output(*command: str | Path, **variables: str) -> str:
    """Return a program's output, or "" if it fails."""
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)  # noqa: S603
    return done.stdout.strip() if done.returncode == 0 else ""


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["uv", file]:
            install_uv(Path(file).absolute())
        case ["venv", directory, uv]:
            create_venv(Path(directory).absolute(), Path(uv).absolute())
        case _:
            sys.exit(__doc__)
