"""The mock of Google Cloud, which has no emulator. It serves both Holdfast and Vault, and verifies signatures.

Each behavior names its source. "Discovery" is the API's discovery document in google-api-python-client. The lengths
of delays and the frequency of failures are each test's assumptions.
"""

from support.fakes.google_cloud.server import GoogleCloud, google_cloud
from support.fakes.google_cloud.state import UNIQUE_ID

__all__ = ["UNIQUE_ID", "GoogleCloud", "google_cloud"]
