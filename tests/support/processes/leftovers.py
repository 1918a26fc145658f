"""Finding the processes that a test left behind."""

from pathlib import Path


def processes_of(folder: Path) -> list[int]:
    """Processes that were started with this folder in their arguments, in whatever namespace."""
    found = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and str(folder).encode() in (entry / "cmdline").read_bytes():
                found.append(int(entry.name))
        except OSError:
            continue
    return found
