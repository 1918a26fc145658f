"""`holdfast-bench publish`: runs every published benchmark, and generates the pages from the saved results."""
