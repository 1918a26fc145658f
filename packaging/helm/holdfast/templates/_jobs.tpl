{{/* The service account of a Job. Takes (list $ PURPOSE RULES). */}}
{{- define "holdfast.jobAccount" -}}
{{- $root := first . -}}
{{- $suffix := print "-" (index . 1) -}}
{{- $name := print (include "holdfast.name" $root) $suffix -}}
{{- $metadata := include "holdfast.metadata" (list $root $suffix) | nindent 2 -}}
apiVersion: v1
kind: ServiceAccount
metadata:{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:{{ $metadata }}
rules: {{- last . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $root.Release.Namespace | quote }}}
{{- end -}}

{{/*
The name, namespace and labels of the Job that runs files/PURPOSE.py. Takes (list $ PURPOSE). A Job is immutable, so each
change of the StatefulSet gives it a new name.
*/}}
{{- define "holdfast.jobMetadata" -}}
{{- $root := first . -}}
{{- $stateful := include (print $root.Template.BasePath "/statefulset.yaml") $root -}}
{{- $checksum := list $stateful (include "holdfast.jobTemplate" .) $root.Chart.Version | toJson | sha256sum | trunc 8 -}}
name: {{ include "holdfast.name" $root | trunc 46 }}-{{ last . }}-{{ $checksum }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "holdfast.labels" $root | nindent 2 }}
{{- end -}}

{{/* The pod template of that Job. It ends inside the container, so that the caller can add to it. */}}
{{- define "holdfast.jobTemplate" -}}
{{- $root := first . -}}
metadata:
  labels:  # not those of the nodes, which the Services and the disruption budget select
    app.kubernetes.io/name: holdfast-{{ last . }}
    app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
    sidecar.istio.io/inject: "false"  # a sidecar can keep a Job from completing
  annotations: {linkerd.io/inject: disabled}
spec:
  {{- include "holdfast.podSettings" $root | nindent 2 }}
  {{- with ($root.Values.affinity | default dict).nodeAffinity }}
  affinity: {nodeAffinity: {{ toJson . }}}
  {{- end }}
  containers:
    - name: {{ last . }}
      {{- include "holdfast.containerSettings" $root | nindent 6 }}
      command: [python3, -c, {{ $root.Files.Get (printf "files/%s.py" (last .)) | toJson }}]
{{- end -}}
