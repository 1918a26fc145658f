"""Builds and preloads the harness's C shims, which are controlled through a memory-mapped file."""

import shutil
import subprocess
from pathlib import Path

from holdfast.chaos.nemesis.contract import FaultError


def compile_shim(source: Path, folder: Path) -> Path:
    """Compile a source file into a shared library in `folder`, unless it exists, and return its path.

    Raises FaultError.
    """
    library = folder / f"{source.stem}.so"
    if library.exists():
        return library
    compiler = shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")
    if compiler is None:
        raise FaultError("this fault needs a C compiler: install gcc, or leave the scenario out")
    folder.mkdir(parents=True, exist_ok=True)
    partial = library.with_suffix(".partial")
    result = subprocess.run(
        [compiler, "-shared", "-fPIC", "-O2", "-o", str(partial), str(source), "-ldl", "-pthread"],
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise FaultError(f"{source.name} does not compile: {result.stderr.strip()[:500]}")
    partial.replace(library)
    return library


def preload(environment: dict[str, str], library: Path, variables: dict[str, str]) -> None:
    """Add a library and its variables to a node's environment. Takes effect when the node next starts."""
    others = [part for part in environment.get("LD_PRELOAD", "").split(":") if part and part != str(library)]
    environment["LD_PRELOAD"] = ":".join([*others, str(library.resolve())])
    environment.update(variables)
