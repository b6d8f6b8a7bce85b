{{/* dfs.text prints a value as text. A values file gives numbers as floats, which would get an exponent, and off as false. */}}
{{- define "dfs.text" -}}
{{ if and (kindIs "float64" .) (eq (floor .) .) }}{{ int64 . }}{{ else if kindIs "bool" . }}{{ ternary "on" "off" . }}{{ else }}{{ . }}{{ end }}
{{- end }}

{{/* dfs.list prints a list, or text with commas or spaces, with commas. */}}
{{- define "dfs.list" -}}
{{ regexSplit "[,\\s]+" (join "," .) -1 | compact | join "," }}
{{- end }}

{{/* dfs.folders prints a list of folders, or text with commas, as a JSON list. */}}
{{- define "dfs.folders" -}}
{{- $disks := list }}
{{- range join "," . | splitList "," }}{{ with trim . }}{{ $disks = append $disks (clean .) }}{{ end }}{{ end }}
{{- toJson $disks }}
{{- end }}

{{- define "dfs.disks" -}}
{{ include "dfs.folders" .Values.cluster.disks }}
{{- end }}

{{/* dfs.namedDisks prints, with commas, the disks that the values keep or give up on purpose. */}}
{{- define "dfs.namedDisks" -}}
{{ concat (include "dfs.disks" . | fromJsonArray) (.Values.cluster.droppedDisks | default list | include "dfs.folders" | fromJsonArray) | join "," }}
{{- end }}

{{/* dfs.own is not empty if the chart runs the cluster. */}}
{{- define "dfs.own" -}}
{{ if include "dfs.disks" . | fromJsonArray }}yes{{ end }}
{{- end }}

{{- define "dfs.masterDir" -}}
{{ .Values.cluster.masterDir | default (printf "%s/master" (include "dfs.disks" . | fromJsonArray | first)) | clean }}
{{- end }}

{{- define "dfs.stateDir" -}}
{{ printf "%s/%s" .Values.node.stateDir .Values.driver | clean }}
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

{{/* dfs.workload is the metadata of a set of pods. policy.yaml and the daemons read its annotations. */}}
{{- define "dfs.workload" -}}
{{- $ := first . }}{{ $cluster := $.Values.cluster -}}
{{ include "dfs.metadata" . }}
annotations:
  {{- with include "dfs.warnings" $ | trim }}
  dfs.io/warnings: {{ quote . }}
  {{- end }}
  dfs.io/state-dir: {{ include "dfs.stateDir" $ | quote }}
  {{- if include "dfs.own" $ }}
  dfs.io/master-dir: {{ include "dfs.masterDir" $ | quote }}
  dfs.io/disks: {{ include "dfs.disks" $ | fromJsonArray | join "," | quote }}
  dfs.io/named-disks: {{ include "dfs.namedDisks" $ | quote }}
  dfs.io/programs: {{ list (include "dfs.image" $) (include "dfs.memory" (list $ "master")) $cluster.masterArgs $cluster.chunkArgs | toJson | sha256sum | trunc 12 | quote }}
  {{- end }}
{{- end }}

{{/* dfs.spread keeps the pods of a Deployment on different nodes, if it can. */}}
{{- define "dfs.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    matchLabelKeys: [pod-template-hash]
    labelSelector:
      matchLabels: {{- include "dfs.selector" . | nindent 8 }}
{{- end }}

{{/* dfs.budget lets a drain evict the pods of a Deployment one at a time. */}}
{{- define "dfs.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "dfs.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "dfs.selector" . | nindent 6 }}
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
    {{- $notes := dict }}
    {{- range $key, $value := $.Values.podAnnotations }}{{ $_ := set $notes $key (toString $value) }}{{ end }}
    {{- with merge $notes ($values.annotations | default dict) }}
    annotations: {{ toJson . }}
    {{- end }}
  spec:
    {{- with $values.affinity }}
    affinity: {{ toJson . }}
    {{- end }}
    {{- if has $component (list "keeper" "mirror" "guard") }}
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
    {{- if eq $component "master" }}
    {{- /* A master can run only where its folder is. A DaemonSet gets these by itself. */}}
    {{- range list "disk-pressure" "memory-pressure" "pid-pressure" }}
    {{- $tolerations = append ($tolerations | default list) (dict "key" (printf "node.kubernetes.io/%s" .) "operator" "Exists") }}
    {{- end }}
    {{- range list "unreachable" "not-ready" }}
    {{- $tolerations = append $tolerations (dict "key" (printf "node.kubernetes.io/%s" .) "operator" "Exists" "effect" "NoExecute") }}
    {{- end }}
    {{- else if has $component (list "controller" "operator") }}
    {{- /* Kubernetes would leave the standby on a dead node for five minutes. */}}
    {{- range list "unreachable" "not-ready" }}
    {{- $tolerations = append ($tolerations | default list) (dict "key" (printf "node.kubernetes.io/%s" .) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 10) }}
    {{- end }}
    {{- end }}
    {{- with $tolerations }}
    tolerations: {{ toJson . }}
    {{- end }}
    {{- with $values.priorityClassName }}
    {{- /* In a rollout these run beside their predecessors. The system's classes would end users' pods to make room. */}}
    {{- $polite := and (hasPrefix "system-" .) (has $component (list "node" "controller" "operator")) }}
    priorityClassName: {{ ternary (printf "dfs-%s" $.Values.driver) . $polite | quote }}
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

{{/* dfs.bytes prints a size of dfs, in which 1G is 1GiB, as a number. */}}
{{- define "dfs.bytes" -}}
{{- $size := include "dfs.size" . | lower }}
{{- get (dict "" 1 "k" 1024 "m" 1048576 "g" 1073741824 "t" 1099511627776) (regexFind "[kmgt]" $size) | mulf (regexFind "^[0-9.]+" $size) | int64 }}
{{- end }}
