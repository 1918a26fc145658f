"""Issuing certificates, and the checks of what they may contain."""
