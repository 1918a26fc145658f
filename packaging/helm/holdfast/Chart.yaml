apiVersion: v2
name: holdfast
description: A Holdfast cluster, a secret store with the API of Vault
type: application
version: 0.10.0
appVersion: "0.10.0"
kubeVersion: ">=1.27.0-0"
