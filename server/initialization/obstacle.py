"""Why self-initialization does not proceed."""


class Obstacle(Exception):
    """summary: the cause and the remedy, which anyone may read without a token. detail: only for the log."""

    def __init__(self, summary: str, detail: str = "") -> None:
        super().__init__(summary)
        self.summary = summary
        self.detail = detail
