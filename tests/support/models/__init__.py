"""Reference models and checkers: simple definitions against which tests compare the product."""
