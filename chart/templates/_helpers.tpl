{{/* dfs.text prints a value as text. A values file gives numbers as floats, which would get an exponent. */}}
{{- define "dfs.text" -}}
{{ if and (kindIs "float64" .) (eq (floor .) .) }}{{ int64 . }}{{ else }}{{ . }}{{ end }}
{{- end }}

{{/* dfs.list prints a list, or text with commas or spaces, with commas. */}}
{{- define "dfs.list" -}}
{{ regexSplit "[,\\s]+" (join "," .) -1 | compact | join "," }}
{{- end }}

{{/* dfs.disks prints the folders of cluster.disks as a JSON list. */}}
{{- define "dfs.disks" -}}
{{- $disks := list }}
{{- range join "," .Values.cluster.disks | splitList "," }}{{ with trim . }}{{ $disks = append $disks (clean .) }}{{ end }}{{ end }}
{{- toJson $disks }}
{{- end }}

{{/* dfs.own is not empty if the chart runs the cluster. */}}
{{- define "dfs.own" -}}
{{ if include "dfs.disks" . | fromJsonArray }}yes{{ end }}
{{- end }}

{{- define "dfs.masterDir" -}}
{{ .Values.cluster.masterDir | default (printf "%s/master" (include "dfs.disks" . | fromJsonArray | first)) | clean }}
{{- end }}

{{/* dfs.masters prints the addresses of the masters, without a token. */}}
{{- define "dfs.masters" -}}
{{- if include "dfs.own" . }}{{ .Release.Name }}-masters.{{ .Release.Namespace }}.svc
{{- else }}{{ include "dfs.list" (join "," .Values.existing | splitList "@" | last) }}{{ end }}
{{- end }}

{{- define "dfs.snapshots" -}}
{{- $create := toString .Values.snapshotClass.create }}
{{- if or (eq $create "true") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1") }}yes{{ end }}
{{- end }}

{{/* The templates below take (list $ COMPONENT). */}}
{{- define "dfs.selector" -}}
app.kubernetes.io/name: dfs
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "dfs.metadata" -}}
name: {{ (first .).Release.Name }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "dfs.selector" . | nindent 2 }}
{{- end }}

{{/* dfs.pods is the selector of a set, and the beginning of its template. It takes (list $ COMPONENT VALUES). */}}
{{- define "dfs.pods" -}}
selector:
  matchLabels: {{- include "dfs.selector" (initial .) | nindent 4 }}
{{ include "dfs.template" . }}
{{- end }}

{{- define "dfs.template" -}}
{{- $ := first . }}{{ $component := index . 1 }}{{ $values := last . -}}
template:
  metadata:
    labels: {{- include "dfs.selector" (initial .) | nindent 6 }}
  spec:
    {{- if has $component (list "keeper" "s3") }}
    automountServiceAccountToken: false
    {{- else }}
    serviceAccountName: {{ $.Release.Name }}-{{ $component }}
    {{- end }}
    {{- /* The variables of a service "dfs" would be flags of the programs. */}}
    enableServiceLinks: false
    {{- $nodes := dict "kubernetes.io/os" "linux" }}
    {{- range $key, $value := $values.nodeSelector }}{{ $_ := set $nodes $key (toString $value) }}{{ end }}
    {{- if eq $component "master" }}{{ $_ := set $nodes (printf "%s/master" $.Values.driver) "true" }}{{ end }}
    nodeSelector: {{ toJson $nodes }}
    {{- $tolerations := $values.tolerations }}
    {{- if eq $component "controller" }}
    {{- /* No pod can move while the controller is on a dead node, and Kubernetes would leave it there for five minutes. */}}
    {{- range list "unreachable" "not-ready" }}
    {{- $tolerations = append ($tolerations | default list) (dict "key" (printf "node.kubernetes.io/%s" .) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 10) }}
    {{- end }}
    {{- end }}
    {{- with $tolerations }}
    tolerations: {{ toJson . }}
    {{- end }}
    {{- with $values.priorityClassName }}
    priorityClassName: {{ quote . }}
    {{- end }}
    {{- with $.Values.image.pullSecrets }}
    imagePullSecrets:
      {{- range . }}
      - name: {{ quote . }}
      {{- end }}
    {{- end }}
{{- end }}

{{- define "dfs.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "dfs.text" .Values.image.tag | replace "+" "-" | replace "~" "-") | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* dfs.confined takes a user. Root needs no capability for folders that the kubelet has made. */}}
{{- define "dfs.confined" -}}
securityContext:
  runAsUser: {{ . }}
  runAsNonRoot: {{ ne . 0 }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
  {{- if eq . 0 }}
  seLinuxOptions: {type: spc_t} # for folders of the node
  {{- end }}
{{- end }}

{{/* dfs.size makes 2GiB of 2Gi, as Kubernetes writes it. */}}
{{- define "dfs.size" -}}
{{ regexReplaceAll "(?i)^(.*[kmgt]i)$" (include "dfs.text" . | nospace) "${1}B" }}
{{- end }}
