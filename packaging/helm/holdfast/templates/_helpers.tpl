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

{{/* A list of the user's containers, with the default securityContext. Takes (list $ CONTAINERS). */}}
{{- define "holdfast.containers" -}}
{{- range last . }}
- {{ set (deepCopy .) "securityContext" (.securityContext | default (first $).Values.securityContext) | toJson }}
{{- end }}
{{- end -}}

{{/* The settings that the pods of the nodes and of the Jobs share. */}}
{{- define "holdfast.podSettings" -}}
enableServiceLinks: false  # a Service named holdfast or vault would set HOLDFAST_* or VAULT_* variables
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "holdfast.containerSettings" -}}
image: {{ include "holdfast.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end -}}

{{- define "holdfast.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if .Values.oneReplicaPerNode -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $pods := dict "matchLabels" (include "holdfast.selector" . | fromYaml) -}}
{{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods -}}
{{- $rules := $affinity.podAntiAffinity | default dict -}}
{{- $_ := set $affinity "podAntiAffinity" (set $rules $required (append (get $rules $required | default list) $rule)) -}}
{{- end -}}
{{ toJson $affinity }}
{{- end -}}

{{/* An item of volumeClaimTemplates. Takes (list NAME VALUES). */}}
{{- define "holdfast.claim" -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: {{ first . }}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ (last .).size }}}}
    {{- with (last .).storageClassName }}
    storageClassName: {{ . }}
    {{- end }}
{{- end -}}

{{/* The Service for gRPC requests from a proxy. Without TLS, a proxy cannot negotiate HTTP/2, and has to be told. */}}
{{- define "holdfast.grpcService" -}}
{{ include "holdfast.name" . }}{{ if .Values.tls.disableForClients }}-grpc{{ end }}
{{- end -}}
