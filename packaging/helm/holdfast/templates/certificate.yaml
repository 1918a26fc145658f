{{- if and .Values.tls.issuerRef (not .Values.tls.existingSecret) }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "holdfast.metadata" (list . "") | nindent 2 }}
spec:
  secretName: {{ include "holdfast.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ include "holdfast.name" . }}
  dnsNames: {{ include "holdfast.dnsNames" . }}
  privateKey: {algorithm: ECDSA, size: 256}
{{- end }}
