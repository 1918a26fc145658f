{{- /*
An upgrade reuses the generated Secrets. They are immutable, so that a tool that renders the chart without cluster access
gets an error instead of replacing them with new random values.
*/ -}}
{{- $name := include "holdfast.name" . -}}
{{- if not .Values.clusterSecret.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (print $name "-cluster") }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-cluster") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  secret: {{ dig "data" "secret" (randAlphaNum 48 | b64enc) $existing }}
{{- end }}
{{- if not (or .Values.tls.existingSecret .Values.tls.issuerRef) }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (print $name "-tls") }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-tls") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
type: kubernetes.io/tls
data:
  {{- if $existing }}
  {{- toYaml $existing.data | nindent 2 }}
  {{- else }}
  {{- $ca := genCA (print $name " CA") 3650 }}
  {{- $dnsNames := append (include "holdfast.dnsNames" . | fromJsonArray) "localhost" }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1") $dnsNames 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
