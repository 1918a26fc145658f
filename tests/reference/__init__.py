"""Generates the reference pages in docs/reference/ from the product's declarations: `make reference`."""
