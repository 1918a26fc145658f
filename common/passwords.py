"""The rule for a login password that arrives through a pipe or from a file."""


def without_final_newline(password: str) -> str:
    """Return a password without the line break that `echo` or an editor appends, which nobody could type."""
    return password.rstrip("\r\n")


def password_candidates(password: str) -> tuple[str, ...]:
    """Return the passwords that a login may mean, in the order to try them.

    A stored hash can be of a password with a final newline, for example if it was imported from Vault.
    """
    return tuple(filter(None, dict.fromkeys((without_final_newline(password), password))))
