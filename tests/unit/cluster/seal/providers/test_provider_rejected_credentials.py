"""The memory of rejected PINs."""

from holdfast.cluster.seal.providers.rejected_credentials import RejectedCredentials


def test_login_at_one_token_does_not_clear_the_pin_that_another_rejected() -> None:
    rejected = RejectedCredentials()
    rejected.remember("hsm", "digest", "new")
    rejected.remember("hsm", "", "old")
    rejected.keep(["hsm"])
    assert rejected.of("hsm", "new") == "digest"
    assert rejected.of("hsm", "old") == ""
