"""The benchmark runner. It accesses nodes only through `holdfast.client` and as processes."""
