"""The read tiers and their caches: cached responses, cached decisions and full evaluation."""
