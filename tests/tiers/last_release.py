"""Creates an installation of the last release in a folder, from which the chaos campaign upgrades.

It has the release's archived source, and the dependencies of the current environment.
"""

import site
import sys
import sysconfig
import venv
from pathlib import Path

from support.released import LAST_RELEASE, RELEASES, extract


def install(folder: Path) -> None:
    venv.create(folder, clear=True, symlinks=True)
    source = extract(f"source-{RELEASES[LAST_RELEASE]}.tar.xz", folder / "source") / "src"
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    (packages / "release.pth").write_text("\n".join([str(source), *site.getsitepackages()]))


if __name__ == "__main__":
    install(Path(sys.argv[1]).resolve())
