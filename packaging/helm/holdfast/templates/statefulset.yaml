{{- $name := include "holdfast.name" . -}}
{{- $host := printf "$(HOLDFAST_NODE_ID).%s" (include "holdfast.internalDomain" .) -}}
{{- $running := "/healthz?standbycode=200&drsecondarycode=200&uninitcode=200&sealedcode=200&noleadercode=200" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $hasAudit := eq (last .spec.volumeClaimTemplates).metadata.name "audit" -}}
{{- if and ($.Values.auditStorage).enabled (not $hasAudit) -}}
{{- fail "auditStorage.enabled cannot change in an upgrade, because a StatefulSet's claims are immutable. See \"Audit\" in docs/operations/kubernetes.md" -}}
{{- end -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-internal
  replicas: {{ .Values.replicas }}
  # No pod is ready without a quorum, so pods must not wait for each other to start.
  podManagementPolicy: Parallel
  # Kubernetes would stop a healthy pod while another is down, so the Job in rollout.yaml replaces the pods instead.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "holdfast.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        {{- $annotations := dict "kubectl.kubernetes.io/default-container" "holdfast" }}
        {{- mergeOverwrite $annotations (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "holdfast.podSettings" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds 30 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      affinity: {{ include "holdfast.affinity" . }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "holdfast.selector" . | nindent 14 }}
        {{- end }}
      initContainers:
        # The configuration is part of the pod, so no upgrade or rollback can change or delete that of a running pod.
        - name: holdfast-config
          {{- include "holdfast.containerSettings" . | nindent 10 }}
          command: [sh, -c, printenv NODE_YAML > /etc/holdfast/config/node.yaml]
          resources: {{ toJson .Values.resources }}
          env:
            - name: RETRY_JOIN
              valueFrom: {configMapKeyRef: {name: {{ $name }}-config, key: retry_join}}
            {{- include "holdfast.configVariable" . | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/holdfast/config}
        {{- include "holdfast.containers" (list . .Values.extraInitContainers) | nindent 8 }}
      containers:
        - name: holdfast
          {{- include "holdfast.containerSettings" . | nindent 10 }}
          command: [holdfastd, --config, /etc/holdfast/config/node.yaml]
          resources: {{ toJson .Values.resources }}
          env:
            - name: HOLDFAST_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: HOLDFAST_API_ADVERTISE, value: "{{ $host }}:8200"}
            - {name: HOLDFAST_CLUSTER_ADVERTISE, value: "{{ $host }}:8201"}
            # For `kubectl exec POD -- holdfast ...`.
            - {name: HOLDFAST_ADDR, value: "{{ ternary "http" "https" .Values.tls.disableForClients }}://{{ $host }}:8200"}
            - {name: HOLDFAST_CACERT, value: /etc/holdfast/tls/ca.crt}
            - {name: HOME, value: /tmp}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: api, containerPort: 8200}
            - {name: cluster, containerPort: 8201}
            - {name: metrics, containerPort: 8202}
          # The probes use the metrics port, which requires neither the PROXY protocol nor a client certificate.
          startupProbe:
            httpGet: {scheme: HTTPS, port: metrics, path: {{ quote $running }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          # A restart does not help a pod that is sealed, has no leader or cannot audit, so every unready pod is live.
          livenessProbe:
            httpGet: {scheme: HTTPS, port: metrics, path: {{ quote $running }}}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: metrics, path: "/healthz?standbycode=200&drsecondarycode=200"}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            preStop:
              exec: {command: [sleep, "{{ .Values.preStopSeconds }}"]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/holdfast/config, readOnly: true}
            - {name: cluster-secret, mountPath: /etc/holdfast/cluster, readOnly: true}
            - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
            {{- if (.Values.auditStorage).enabled }}
            - {name: audit, mountPath: /var/log/holdfast}
            {{- end }}
            {{- if (.Values.backups).existingClaim }}
            - {name: backups, mountPath: /var/backups/holdfast}
            {{- end }}
            {{- range $index, $secret := .Values.extraSecrets }}
            - {name: secret-{{ $index }}, mountPath: /etc/holdfast/secrets/{{ $secret }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- include "holdfast.containers" (list . .Values.extraContainers) | nindent 8 }}
      # Secret files belong to root and to fsGroup, so the node reads them as a member of the group: 288 is 0440.
      volumes:
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        - name: config
          emptyDir: {}
        - name: cluster-secret
          secret:
            secretName: {{ .Values.clusterSecret.existingSecret | default (print $name "-cluster") }}
            defaultMode: 288
            {{- if not .Values.clusterSecret.existingSecret }}
            items: [{key: secret, path: secret}]  # the pod waits until the key exists
            {{- end }}
        - name: tls
          secret: {secretName: {{ include "holdfast.tlsSecret" . }}, defaultMode: 288}
        {{- range $index, $secret := .Values.extraSecrets }}
        - name: secret-{{ $index }}
          secret: {secretName: {{ $secret }}, defaultMode: 288}
        {{- end }}
        {{- with (.Values.backups).existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    {{- include "holdfast.claim" (list "data" .Values.storage) | nindent 4 }}
    {{- if (.Values.auditStorage).enabled }}
    {{- include "holdfast.claim" (list "audit" .Values.auditStorage) | nindent 4 }}
    {{- end }}
