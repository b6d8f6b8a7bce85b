{{/* dfs.warnings prints a line for each doubtful value. An install can work with them, so they must not stop its upgrade.
The notes show them, and for helm template the annotation dfs.io/warnings of each workload. */}}
{{- define "dfs.warnings" -}}
{{- if and (kindIs "float64" .Values.image.tag) (contains "." (include "dfs.text" .Values.image.tag)) }}
image.tag is the number {{ .Values.image.tag }}, and YAML drops the last zero of a number such as 1.10: put the tag in quotes
{{- end }}
{{- range $component, $name := dict "master" "cluster.masterMemory" "node" "node.memory" }}
{{- $of := include "dfs.memoryValues" (list $ $component) | fromJson }}{{ $limit := include "dfs.limit" $of.resources | int64 }}
{{- if and $limit (lt $limit (include "dfs.bytes" $of.budget | int64)) }}
{{ $name }} is above the pod's limit of {{ div $limit 1048576 }}MiB, and the pod runs with a budget of {{ include "dfs.memory" (list $ $component) }}: make the limit twice {{ $name }}
{{- end }}
{{- end }}
{{- range include "dfs.disks" . | fromJsonArray }}
{{- if contains " /" . }}
cluster.disks has {{ quote . }} as one folder: separate folders by commas
{{- else if regexMatch "^/(dev|run|tmp)(/|$)" . }}
cluster.disks has {{ . }}, where data may not outlive a reboot: mount the disk on a folder such as /srv/dfs, and name that
{{- end }}
{{- if hasPrefix (printf "%s/chunk/" .) (include "dfs.masterDir" $ | printf "%s/") }}
cluster.masterDir is in {{ . }}/chunk, which belongs to the chunk server: take a folder such as {{ . }}/master
{{- end }}
{{- end }}
{{- range $section := list "cluster" "controller" "node" "s3" "mirror" }}
{{- range $name, $resources := get $.Values $section | default dict }}
{{- if and (lower $name | hasSuffix "resources") (toJson $resources | regexMatch "\"memory\":\"[0-9.]+m\"") }}
{{ $section }}.{{ $name }} has memory with the unit m, which Kubernetes reads as thousandths of a byte: write Mi
{{- end }}
{{- end }}
{{- end }}
{{- include "dfs.classMistakes" . }}
{{- end }}

{{/* dfs.classMistakes prints a line for each value with which no claim of the chart's class gets a volume. */}}
{{- define "dfs.classMistakes" -}}
{{- if .Values.storageClass.create }}
{{- range $name, $value := .Values.storageClass.parameters }}
{{- if eq (include "dfs.text" $value) "on" }}
storageClass.parameters.{{ $name }} is on: want off, or a time such as 7d
{{- end }}
{{- end }}
{{- $options := "^(|r[ow]|defaults|-netdev|nofail|lazytime|allow-other|root-squash|(no|rel|strict)?atime|(no)?(diratime|dev|suid|exec|symfollow)|(a|dir)?sync|((fs|def|root)?context|op-timeout|read-ahead|notify)=.*)$" }}
{{- range regexReplaceAll "\"[^\"]*\"" (join "," .Values.storageClass.mountOptions) "" | splitList "," }}
{{- if not (nospace . | lower | replace "_" "-" | regexMatch $options) }}
storageClass.mountOptions has {{ quote . }}, which dfs does not know: want options such as ro, noatime, root-squash, op-timeout=60s or read-ahead=4M
{{- end }}
{{- end }}
{{- end }}
{{- end }}
