{{/* dfs.limit prints the limit of memory in some resources as bytes; 0: there is none. For Kubernetes 1G is less than 1Gi. */}}
{{- define "dfs.limit" -}}
{{- $limit := include "dfs.text" (((. | default dict).limits).memory | default 0) }}
{{- $unit := regexFind "[A-Za-z]*$" $limit }}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- get $units $unit | mulf (trimSuffix $unit $limit) | int64 }}
{{- end }}

{{/* The templates below take (list $ COMPONENT), which is master or node. "least" is the smallest --memory in MiB that the
program takes, and "released" is what the chart 0.3.0 requests. */}}
{{- define "dfs.memoryValues" -}}
{{- $values := (first .).Values }}
{{- if eq (last .) "master" }}
{{- dict "budget" $values.cluster.masterMemory "resources" $values.cluster.masterResources "least" 1024 "kind" "StatefulSet" "released" "256Mi" | toJson }}
{{- else }}
{{- dict "budget" $values.node.memory "resources" $values.node.resources "least" 128 "kind" "DaemonSet" "released" "128Mi" | toJson }}
{{- end }}
{{- end }}

{{/* dfs.memory prints the value of --memory. A budget above the limit shrinks, because the kernel would kill the pod. */}}
{{- define "dfs.memory" -}}
{{- $of := include "dfs.memoryValues" . | fromJson }}
{{- $limit := include "dfs.limit" $of.resources | int64 }}
{{- if and $limit (lt $limit (include "dfs.bytes" $of.budget | int64)) }}
{{- div (mul $limit 3) (mul 4 1048576) | max $of.least }}MiB
{{- else }}
{{- include "dfs.size" $of.budget }}
{{- end }}
{{- end }}

{{/* dfs.resources requests the budget, unless the values have a request. An install of 0.3.0 keeps its small request until
its budget changes: on a full node, a larger master would preempt a user's pod, and a larger plugin would not start. */}}
{{- define "dfs.resources" -}}
{{- $ := first . }}{{ $of := include "dfs.memoryValues" . | fromJson }}{{ $memory := include "dfs.memory" . }}
{{- $bytes := include "dfs.bytes" $memory | int64 }}
{{- range lookup "apps/v1" $of.kind $.Release.Namespace (printf "%s-%s" $.Release.Name (last .)) | dig "spec" "template" "spec" "containers" list }}
  {{- $command := .command | default list }}
  {{- $same := or (has (printf "--memory=%s" $memory) $command) (has (include "dfs.size" $of.budget | printf "--memory=%s") $command) }}
  {{- if and $same (eq (dig "resources" "requests" "memory" "" .) $of.released) }}{{ $bytes = include "dfs.bytes" $of.released | int64 }}{{ end }}
{{- end }}
{{- $bytes = include "dfs.limit" $of.resources | int64 | default $bytes | min $bytes }}
{{- merge ($of.resources | default dict) (dict "requests" (dict "memory" (printf "%dMi" (div $bytes 1048576)))) | toJson }}
{{- end }}
