"""Writes the generated reference pages and the generated tables in the source."""

from support.checkout import ROOT

from reference import (
    commands,
    errors,
    gcp_resources,
    http_paths,
    import_parameters,
    metrics,
    policy_routes,
    settings,
    sudo_paths,
    tested_programs,
    vault_command,
    vault_differences,
    vault_mode,
    vault_parameters,
)
from reference.markdown import NOTICE

FOLDER = ROOT / "docs/reference"
SOURCE_TABLES = (gcp_resources, import_parameters, sudo_paths)


def generated_pages() -> dict[str, str]:
    """Return what each page should contain, by its path below docs/reference/."""
    sources = (
        errors,
        settings,
        metrics,
        commands,
        http_paths,
        policy_routes,
        tested_programs,
        vault_command,
        vault_differences,
        vault_mode,
        vault_parameters,
    )
    return {name: text for source in sources for name, text in source.pages().items()}


def stored_pages() -> dict[str, str]:
    """Return the generated pages in the checkout."""
    pages = {str(path.relative_to(FOLDER)): path.read_text() for path in FOLDER.rglob("*.md")}
    return {name: text for name, text in pages.items() if text.startswith(NOTICE)}


def main() -> None:
    pages = generated_pages()
    for name in stored_pages().keys() - pages.keys():
        (FOLDER / name).unlink()
    for name, text in pages.items():
        (FOLDER / name).parent.mkdir(exist_ok=True)
        (FOLDER / name).write_text(text)
    for table in SOURCE_TABLES:
        table.FILE.write_text(table.source())


if __name__ == "__main__":
    main()
