"""The image and the Helm chart under a real kubelet and containerd: `make test-pods`."""
