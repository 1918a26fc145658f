"""Serves reads by the cheapest means: a cached response, a cached authorization decision, or full evaluation."""
