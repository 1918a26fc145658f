apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "-config") | nindent 2 }}
  {{- with include "holdfast.warnings" . }}
  annotations:  # for tools that do not show the notes
    holdfast/WARNING: |
      {{- nindent 6 . }}
  {{- end }}
data:
  retry_join: {{ include "holdfast.retryJoin" . | quote }}
  node.yaml: |
    {{- include "holdfast.config" . | nindent 4 }}
