{{- /* files/ has what 'dfs health rules' and 'dfs health boards' write. */}}
{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "dfs.metadata" (list . "boards") | nindent 2 }}
    {{- range $key, $value := $monitoring.boardLabels }}
    {{ quote $key }}: {{ quote $value }}
    {{- end }}
data: {{- (.Files.Glob "files/*.json").AsConfig | nindent 2 }}
---
{{- if .Capabilities.APIVersions.Has "monitoring.coreos.com/v1" }}
{{- $labels := dict }}{{ range $key, $value := $monitoring.labels }}{{ $_ := set $labels $key (toString $value) }}{{ end }}
{{- $metadata := merge (include "dfs.metadata" (list . "monitoring") | fromYaml) (dict "labels" $labels) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- toYaml $metadata | nindent 2 }}
spec: {{- .Files.Get "files/dfs.rules.yml" | nindent 2 }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: dfs, app.kubernetes.io/instance: {{ quote .Release.Name }}}
  podMetricsEndpoints:
    {{- if $monitoring.open }}
    - port: metrics
    # The plugin declares no port, because two of its pods overlap on a node.
    - relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_pod_container_name], regex: plugin}
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], regex: "([^:]+)", targetLabel: __address__, replacement: "$1:7780"}
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], regex: "(.*:.*)", targetLabel: __address__, replacement: "[$1]:7780"}
    {{- else }}
    {{- range $containers, $prefix := dict "master|chunk" "" "s3" "s3." }}
    - port: metrics
      scheme: https
      relabelings: [{action: keep, sourceLabels: [__meta_kubernetes_pod_container_name], regex: {{ quote $containers }}}]
      tlsConfig:
        serverName: {{ printf "%s%s" $prefix $monitoring.serverName | quote }}
        ca: {secret: {name: {{ quote $monitoring.certificateSecret }}, key: ca.pem}}
        cert: {secret: {name: {{ quote $monitoring.certificateSecret }}, key: cert.pem}}
        keySecret: {name: {{ quote $monitoring.certificateSecret }}, key: key.pem}
    {{- end }}
    {{- end }}
{{- else }}
# Without the Prometheus operator, the admin mounts the rules into Prometheus.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dfs.metadata" (list . "rules") | nindent 2 }}
data: {{- (.Files.Glob "files/*.yml").AsConfig | nindent 2 }}
{{- end }}
{{- end }}
