{{- $name := include "holdfast.name" . -}}
{{- $host := printf "$(HOLDFAST_NODE_ID).%s" (include "holdfast.internalDomain" .) -}}
{{- $withoutReplicas := dict "Values" (set (deepCopy .Values) "replicas" 0) "Release" .Release -}}
{{- $running := "/healthz?standbycode=200&drsecondarycode=200&uninitcode=200&sealedcode=200&noleadercode=200" -}}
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
        checksum/config: {{ include "holdfast.config" $withoutReplicas | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false  # a Service named holdfast or vault would set HOLDFAST_* or VAULT_* variables
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds 30 }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- if .Values.oneReplicaPerNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "holdfast.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "holdfast.selector" . | nindent 14 }}
      {{- with .Values.extraInitContainers }}
      initContainers:
        {{- range . }}
        - {{ set (deepCopy .) "securityContext" (.securityContext | default $.Values.securityContext) | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: holdfast
          image: {{ include "holdfast.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [holdfastd, --config, /etc/holdfast/config/node.yaml]
          securityContext: {{ toJson .Values.securityContext }}
          resources: {{ toJson .Values.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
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
            {{- range $index, $secret := .Values.extraSecrets }}
            - {name: secret-{{ $index }}, mountPath: /etc/holdfast/secrets/{{ $secret }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      # Secret files belong to root and to fsGroup, so the node reads them as a member of the group: 288 is 0440.
      volumes:
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        - name: config
          configMap: {name: {{ $name }}-config}
        - name: cluster-secret
          secret: {secretName: {{ .Values.clusterSecret.existingSecret | default (print $name "-cluster") }}, defaultMode: 288}
        - name: tls
          secret: {secretName: {{ include "holdfast.tlsSecret" . }}, defaultMode: 288}
        {{- range $index, $secret := .Values.extraSecrets }}
        - name: secret-{{ $index }}
          secret: {secretName: {{ $secret }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
