"""Tests with real processes. This is a package so that their shared cluster stops after the last of them."""
