{{- define "holdfast.rolloutRules" -}}
{{- $name := include "holdfast.name" . }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end -}}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get]}
- {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, delete]}
- {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
{{- end }}
{{- if not (has .Values.updateStrategy (list "RollingUpdate" "OnDelete")) }}
{{- fail "updateStrategy must be RollingUpdate or OnDelete" }}
{{- end }}
{{- if and (eq .Values.updateStrategy "RollingUpdate") (gt (int .Values.replicas) 0) }}
{{- $name := include "holdfast.name" . }}
{{ include "holdfast.jobAccount" (list . "rollout" (include "holdfast.rolloutRules" .)) }}
---
# Not a hook, because unsealing by hand can take longer than Helm waits for a hook.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.jobMetadata" (list . "rollout") | nindent 2 }}
spec:
  backoffLimit: 1000
  template:
    {{- include "holdfast.jobTemplate" (list . "rollout") | nindent 4 }}
          args: [{{ quote $name }}, /var/run/secrets/kubernetes.io/serviceaccount]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
      serviceAccountName: {{ $name }}-rollout
      restartPolicy: OnFailure
{{- end }}
