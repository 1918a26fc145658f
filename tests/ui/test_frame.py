"""What holds for every screen."""

from support.browser import Ui


def test_an_unknown_address_says_so(ui: Ui) -> None:
    ui.open("/no/such/page")
    ui.expect_text("No page has this address")
    ui.check("not-found")
