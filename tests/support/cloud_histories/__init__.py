"""Random histories of the AWS and GCP engines and auth methods, on Holdfast and on Vault, against the cloud mocks."""
