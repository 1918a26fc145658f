{{/* At most 52 characters, because Kubernetes appends a revision hash to it in a 63-character label. */}}
{{- define "holdfast.name" -}}
{{- $default := ternary .Release.Name (printf "%s-holdfast" .Release.Name) (contains "holdfast" .Release.Name) -}}
{{- .Values.fullnameOverride | default $default | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "holdfast.labels" -}}
{{ include "holdfast.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The name, namespace and labels of an object. Takes (list $ SUFFIX). */}}
{{- define "holdfast.metadata" -}}
{{- $root := first . -}}
name: {{ include "holdfast.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "holdfast.labels" $root | nindent 2 }}
{{- end -}}

{{/* The headless Service. It resolves to every pod, and POD.NAME resolves to one pod. */}}
{{- define "holdfast.internalDomain" -}}
{{ include "holdfast.name" . }}-internal.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "holdfast.image" -}}
{{- $repository := required "image.repository is required: build packaging/Containerfile and push it to your registry" .Values.image.repository -}}
{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "holdfast.tlsSecret" -}}
{{- $suffix := ternary "-tls" "-issued-tls" (empty .Values.tls.issuerRef) -}}
{{ .Values.tls.existingSecret | default (print (include "holdfast.name" .) $suffix) }}
{{- end -}}

{{/* The names in the API certificate, as a JSON list. */}}
{{- define "holdfast.dnsNames" -}}
{{- $name := include "holdfast.name" . -}}
{{- $service := printf "%s.%s" $name .Release.Namespace -}}
{{- $names := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) -}}
{{- concat $names (list (printf "*.%s" (include "holdfast.internalDomain" .))) .Values.tls.extraDnsNames | toJson -}}
{{- end -}}

{{/*
node.yaml. retry_join names every pod, because the headless Service omits a pod without an address, and that pod may
have a cluster. Only new pods need the list, so the pods' checksum ignores it and scaling restarts no pod.
*/}}
{{- define "holdfast.defaultConfig" -}}
cluster_name: {{ include "holdfast.name" . | quote }}
data_dir: /var/lib/holdfast/data
{{- if not .Values.ui }}
ui: false
{{- end }}
api:
  bind: "{{ .Values.bindAddress }}:8200"
  tls:
    cert_file: /etc/holdfast/tls/tls.crt
    key_file: /etc/holdfast/tls/tls.key
    ca_file: /etc/holdfast/tls/ca.crt
  {{- if .Values.tls.disableForClients }}
  tls_disable: true
  {{- end }}
cluster:
  bind: "{{ .Values.bindAddress }}:8201"
  secret_file: /etc/holdfast/cluster/secret
  retry_join:
    - "{{ include "holdfast.internalDomain" . }}:8201"
    {{- range until (int .Values.replicas) }}
    - "{{ include "holdfast.name" $ }}-{{ . }}.{{ include "holdfast.internalDomain" $ }}:8201"
    {{- end }}
metrics:
  bind: "{{ .Values.bindAddress }}:8202"
{{- with .Values.autoUnseal }}
{{- if .type }}
seal:
  on_quorum_return: auto
  providers:
    {{ .type }}: {{ merge (dict "type" .type) .credentials | toJson }}
  provider_keys:
    {{ .type }}: {{ .key | toJson }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "holdfast.config" -}}
{{ mergeOverwrite (include "holdfast.defaultConfig" . | fromYaml) .Values.config | toYaml }}
{{- end -}}
