"""Creates an installation of the last release in a folder, from which the chaos campaign upgrades.

It has the release's archived source, and the dependencies of the current environment.
"""

import shutil
import site
import sys
import sysconfig
import venv
from pathlib import Path

from support.pytest_plugins import no_clouds
from support.released import LAST_RELEASE, RELEASES, extract


def install(folder: Path) -> None:
    venv.create(folder, clear=True, symlinks=True)
    source = extract(f"source-{RELEASES[LAST_RELEASE]}.tar.xz", folder / "source") / "src"
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    shutil.copy(Path(no_clouds.FOLDER, "memfd_fallback.py"), packages)
    (packages / "release.pth").write_text("\n".join([str(source), *site.getsitepackages(), "import memfd_fallback"]))


if __name__ == "__main__":
    install(Path(sys.argv[1]).resolve())
