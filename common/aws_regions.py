"""The regions that AWS requests must be signed for, and the hosts of STS."""

_IAM_REGIONS = {"cn-": "cn-north-1", "us-gov-": "us-gov-west-1"}


def iam_region(region: str) -> str:
    """Return the signing region of IAM, which has one endpoint for the whole partition that `region` belongs to."""
    if "-iso" in region or region.startswith("eusc-"):  # isolated partitions: the operator names IAM's region
        return region
    return next((home for prefix, home in _IAM_REGIONS.items() if region.startswith(prefix)), "us-east-1")


def sts_host(region: str) -> str:
    """Return the host of a region's STS endpoint, or the global one if `region` is empty."""
    return f"sts.{region}.amazonaws.com{'.cn' if region.startswith('cn-') else ''}" if region else "sts.amazonaws.com"
