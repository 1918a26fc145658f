"""The requests and the output of `holdfast`, for the commands that Vault has too. See `dialects/`."""
