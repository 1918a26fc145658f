"""Builds the client from the top-level directories, because a clone on Windows lacks the links in src/holdfast/."""

import re
from pathlib import Path

from setuptools import find_packages, setup

ROOT = "../.."
PARTS = ("client", "common", "proto")

directories = {"holdfast": f"{ROOT}/src/holdfast"} | {f"holdfast.{part}": f"{ROOT}/{part}" for part in PARTS}
subpackages = [f"holdfast.{part}.{name}" for part in PARTS for name in find_packages(f"{ROOT}/{part}")]
(version,) = re.findall(r'__version__ = "(.+)"', Path(ROOT, "src/holdfast/__init__.py").read_text(encoding="utf-8"))

setup(version=version, packages=[*directories, *subpackages], package_dir=directories)
