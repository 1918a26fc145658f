"""Answers the browser's questions before a page or a dialog discards something."""

from collections.abc import Callable

from playwright.sync_api import expect
from support.clients.browser import Ui


def answer(ui: Ui, action: Callable[[], object], *, accept: bool) -> None:
    """Perform an action, which must ask a question, and answer it."""
    ui.page.once("dialog", lambda question: question.accept() if accept else question.dismiss())
    with ui.page.expect_event("dialog"):
        action()


def expect_guarded(ui: Ui, label: str) -> None:
    """Try to close the dialog that shows a value. A browser treats a second Escape in a row differently."""
    secret = ui.page.get_by_role("button", name=f"Reveal {label}", exact=True)
    expect(secret).to_be_visible()
    for close in (lambda: ui.page.keyboard.press("Escape"),) * 2 + (lambda: ui.click("Close"),):
        answer(ui, close, accept=False)
        expect(secret).to_be_visible()


def discard_dialog(ui: Ui) -> None:
    answer(ui, lambda: ui.click("Close"), accept=True)
    expect(ui.page.get_by_role("dialog")).to_be_hidden()
