{{- $name := include "holdfast.name" . -}}
{{- $config := print (include "holdfast.config" .) "\n" -}}
{{- /* Pods of chart 0.1.0 mount node.yaml from here, so it must not change while one of them exists. */ -}}
{{- range until (int .Values.replicas) -}}
{{- range dig "spec" "volumes" list (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .)) -}}
{{- if eq (dig "configMap" "name" "" .) (print $name "-config") -}}
{{- $config = dig "data" "node.yaml" $config (lookup "v1" "ConfigMap" $.Release.Namespace .configMap.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "-config") | nindent 2 }}
  {{- with include "holdfast.warnings" . }}
  annotations:  # for tools that do not show the notes
    holdfast/WARNING: |
      {{- nindent 6 . }}
  {{- end }}
data:
  retry_join: {{ include "holdfast.retryJoin" . | quote }}
  node.yaml: |
    {{- trimSuffix "\n" $config | nindent 4 }}
