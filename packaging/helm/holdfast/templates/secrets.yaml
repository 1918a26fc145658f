{{- /*
An upgrade reuses the generated Secrets. They are immutable, so that a tool that renders the chart without cluster access
gets an error instead of replacing them with new random values.
*/ -}}
{{- $name := include "holdfast.name" . -}}
{{- $generatesCertificate := not (or .Values.tls.existingSecret .Values.tls.issuerRef) -}}
{{- if not .Values.clusterSecret.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (print $name "-cluster") }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-cluster") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
{{- /* With cluster access, even an empty list is an object. */}}
{{- if or $existing $generatesCertificate (lookup "v1" "Secret" .Release.Namespace "") }}
immutable: true
data:
  secret: {{ dig "data" "secret" (randAlphaNum 48 | b64enc) $existing }}
{{- else }}
---
{{- $rules := printf `- {apiGroups: [""], resources: [secrets], resourceNames: [%s-cluster], verbs: [get, patch]}` $name }}
{{ include "holdfast.jobAccount" (list . "secret" $rules) }}
---
# Generates the cluster secret in the cluster, so that the rendered chart is reproducible and contains no secret.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.jobMetadata" (list . "secret") | nindent 2 }}
spec:
  backoffLimit: 1000
  template:
    {{- include "holdfast.jobTemplate" (list . "secret") | nindent 4 }}
          args: [{{ $name }}-cluster, /var/run/secrets/kubernetes.io/serviceaccount]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
      serviceAccountName: {{ $name }}-secret
      restartPolicy: OnFailure
{{- end }}
{{- end }}

{{- if $generatesCertificate }}
{{- $ca := (lookup "v1" "Secret" .Release.Namespace (print $name "-tls-ca")).data }}
{{- $secrets := dict }}
{{- range list "-tls" (include "holdfast.tlsSecret" . | trimPrefix $name) | uniq }}
{{- $data := (lookup "v1" "Secret" $.Release.Namespace (print $name .)).data }}
{{- if not $data }}
{{- if not $ca }}
{{- $new := genCA (print $name " CA") 3650 }}
{{- $ca = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
{{- $dnsNames := append (include "holdfast.dnsNames" $ | fromJsonArray) "localhost" }}
{{- $issued := genSignedCert $name (list "127.0.0.1") $dnsNames 3650 (buildCustomCert (get $ca "tls.crt") (get $ca "tls.key")) }}
{{- $data = dict "ca.crt" (get $ca "tls.crt") "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
{{- $_ := set $secrets . $data }}
{{- end }}
{{- if and $ca (eq (get ($ca | default dict) "tls.crt") (index $secrets "-tls" "ca.crt")) }}
{{- $_ := set $secrets "-tls-ca" $ca }}
{{- end }}
{{- range $suffix, $data := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list $ $suffix) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
