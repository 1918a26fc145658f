"""What `holdfast` and `holdfast-vault` do differently: one protocol for each group of commands.

Each module has a protocol, and the only function that chooses between its implementations in `native/` and `vault/`.
Only the chosen one is imported.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


class Dialect:
    """The base of an implementation."""

    def __init__(self, app: App) -> None:
        self.app = app
