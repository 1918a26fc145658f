apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "-config") | nindent 2 }}
data:
  node.yaml: |
    {{- include "holdfast.config" . | nindent 4 }}
