{{/*
cluster.retry_join, as a JSON list. It names every pod, because the headless Service omits a pod without an address, and
that pod may have a cluster. It is not part of the pod template, so that scaling restarts no pod.
*/}}
{{- define "holdfast.retryJoin" -}}
{{- $domain := include "holdfast.internalDomain" . -}}
{{- $addresses := list (printf "%s:8201" $domain) -}}
{{- range until (int .Values.replicas) -}}
{{- $addresses = append $addresses (printf "%s-%d.%s:8201" (include "holdfast.name" $) . $domain) -}}
{{- end -}}
{{ toJson $addresses }}
{{- end -}}

{{- define "holdfast.defaultConfig" -}}
cluster_name: {{ include "holdfast.name" . | quote }}
data_dir: /var/lib/holdfast/data
shutdown_delay: 5s  # moves open connections to other pods, which a Service does not do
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
  retry_join: RETRY_JOIN_PLACEHOLDER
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
{{- with .Values.initialize }}
initialize: {{ toJson . }}
{{- end }}
{{- if (.Values.auditStorage).enabled }}
audit:
  devices:
    - {type: file, options: {file_path: /var/log/holdfast/audit.log, rotate_bytes: 100MiB, rotate_max_files: "50"}}
{{- end }}
{{- with .Values.backups }}
{{- if or .target .existingClaim }}
snapshots: {{ set (pick . "interval" "keep") "target" (.target | default "/var/backups/holdfast") | toJson }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "holdfast.mergedConfig" -}}
{{ mergeOverwrite (include "holdfast.defaultConfig" . | fromYaml) (.Values.config | default dict) | toYaml }}
{{- end -}}

{{/* node.yaml. */}}
{{- define "holdfast.config" -}}
{{ include "holdfast.mergedConfig" . | replace "RETRY_JOIN_PLACEHOLDER" (include "holdfast.retryJoin" .) }}
{{- end -}}

{{/* node.yaml as an environment variable, in which the kubelet expands $(RETRY_JOIN) and nothing else. */}}
{{- define "holdfast.configVariable" -}}
- name: NODE_YAML
  value: |
    {{- include "holdfast.mergedConfig" . | replace "$" "$$" | replace "RETRY_JOIN_PLACEHOLDER" "$(RETRY_JOIN)" | nindent 4 }}
{{- end -}}
