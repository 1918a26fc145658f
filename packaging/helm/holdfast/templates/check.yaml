{{- $name := include "holdfast.name" . -}}
{{- $host := printf "%s-0.%s" $name (include "holdfast.internalDomain" .) -}}
# Validates node.yaml with the new image before an upgrade changes any object. It uses no other object, because those
# may not exist yet.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.jobMetadata" (list . "check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 3600
  template:
    {{- include "holdfast.jobTemplate" (list . "check") | nindent 4 }}
          env:
            - {name: HOLDFAST_NODE_ID, value: {{ $name }}-0}
            - {name: HOLDFAST_API_ADVERTISE, value: "{{ $host }}:8200"}
            - {name: HOLDFAST_CLUSTER_ADVERTISE, value: "{{ $host }}:8201"}
            - {name: RETRY_JOIN, value: {{ include "holdfast.retryJoin" . | quote }}}
            {{- include "holdfast.configVariable" . | nindent 12 }}
          resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}
      automountServiceAccountToken: false
      restartPolicy: Never
