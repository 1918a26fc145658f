"""Sends every route to an object of an Azure vault, and checks what the vault promised about it."""
