{{- if not (has .Values.updateStrategy (list "RollingUpdate" "OnDelete")) }}
{{- fail "updateStrategy must be RollingUpdate or OnDelete" }}
{{- end }}
{{- if and (eq .Values.updateStrategy "RollingUpdate") (gt (int .Values.replicas) 0) }}
{{- $name := include "holdfast.name" . }}
{{- $script := .Files.Get "files/rollout.py" }}
{{- $stateful := include (print .Template.BasePath "/statefulset.yaml") . }}
{{- $checksum := list $stateful $script .Chart.Version | toJson | sha256sum | trunc 8 }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "holdfast.metadata" (list . "-rollout") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "holdfast.metadata" (list . "-rollout") | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, delete]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "holdfast.metadata" (list . "-rollout") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ .Release.Namespace | quote }}}
---
# Each change of the StatefulSet gives the Job a new name, so a new Job replaces the previous one. It is not a hook,
# because unsealing by hand can take longer than Helm waits for a hook.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ trunc 46 $name }}-rollout-{{ $checksum }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
spec:
  backoffLimit: 1000
  template:
    metadata:
      labels:  # not those of the nodes, which the Services and the disruption budget select
        app.kubernetes.io/name: holdfast-rollout
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      serviceAccountName: {{ $name }}-rollout
      restartPolicy: OnFailure
      securityContext: {{ toJson .Values.podSecurityContext }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      containers:
        - name: rollout
          image: {{ include "holdfast.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -c, {{ toJson $script }}]
          args: [{{ quote $name }}, /var/run/secrets/kubernetes.io/serviceaccount]
          securityContext: {{ toJson .Values.securityContext }}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
{{- end }}
