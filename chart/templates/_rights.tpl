{{/*
dfs.account makes a service account with its rights. It takes (list $ COMPONENT RULES), where RULES is YAML with
the lists "everywhere" and "here". The second is for the namespace of the release.
*/}}
{{- define "dfs.account" -}}
{{- $ := first . }}{{ $component := index . 1 }}{{ $rules := last . | fromYaml }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dfs.metadata" (initial .) | nindent 2 }}
{{- range $kind, $rules := dict "ClusterRole" $rules.everywhere "Role" $rules.here }}
{{- if $rules }}
{{- $metadata := include "dfs.metadata" (list $ $component) | fromYaml }}
{{- if eq $kind "ClusterRole" }}{{ $metadata = set (omit $metadata "namespace") "name" (printf "%s:%s" $.Release.Namespace $name) }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{- toYaml $metadata | nindent 2 }}
rules: {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $metadata.name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}]
{{- end }}
{{- end }}
{{- end }}
