{{- /* What values.schema.json cannot say, or not in plain words. */}}
{{- $own := include "dfs.own" . }}
{{- $existing := join "," .Values.existing | trim }}
{{- $cluster := .Values.cluster }}
{{- $token := "^dfs1-[A-Za-z0-9]{76}@[^@]+$" }}
{{- if and $own $existing }}
  {{- fail "cluster.disks makes a cluster, and existing names one: set only one of them" }}
{{- else if not (or $own $existing) }}
  {{- fail "say where the data goes: --set 'cluster.disks={/srv/dfs}' for a cluster on the nodes' disks, or --set existing=TOKEN@ADDRESS for one that runs" }}
{{- else if and $existing (not .Values.existingSecret) (not (regexMatch $token $existing)) }}
  {{- fail "existing: want TOKEN@ADDRESS, as 'dfs auth token --role csi --path /k8s' prints it. With several addresses, write --set 'existing={TOKEN@A,B,C}'" }}
{{- else if and .Values.s3.enabled $existing (not (regexMatch $token (trim .Values.s3.token))) }}
  {{- fail "s3.token: want TOKEN@ADDRESS, as 'dfs auth token --role s3' prints it" }}
{{- else if and (.Values.mirror).enabled $existing }}
  {{- fail "mirror.enabled needs an admin's certificate, which the chart has only for its own cluster: run 'dfs setup mirror' on a machine of the existing one" }}
{{- end }}
{{- if or (gt (len .Release.Name) 40) (not (regexMatch "^[a-z][a-z0-9-]*$" .Release.Name)) }}
  {{- fail "the name of the release: want at most 40 letters, digits and dashes, with a letter first" }}
{{- end }}

{{- $disks := include "dfs.disks" . | fromJsonArray }}
{{- $folders := dict "cluster.masterDir" $cluster.masterDir "cluster.path" $cluster.path "node.kubeletDir" .Values.node.kubeletDir "node.stateDir" .Values.node.stateDir "node.diskCache" .Values.node.diskCache }}
{{- range $i, $disk := $disks }}{{ $_ := set $folders (printf "cluster.disks[%d]" $i) $disk }}{{ end }}
{{- range $name, $folder := $folders }}
  {{- if and $folder (not (regexMatch "^/[^,:\"$]+$" (clean $folder))) }}
    {{- fail (printf "%s is %q: want the whole path of a folder, such as /srv/dfs, without any of , : \" $" $name $folder) }}
  {{- end }}
{{- end }}
{{- if ne (len $disks) (len (uniq $disks)) }}
  {{- fail "cluster.disks names a folder twice: give one folder for each disk" }}
{{- end }}
{{- range $name, $size := dict "cluster.masterMemory" $cluster.masterMemory "node.memory" .Values.node.memory "node.diskCacheSize" .Values.node.diskCacheSize }}
  {{- if not (regexMatch "(?i)^(0|[0-9.]+[kmgt](ib|b)?|[0-9]{7,})$" (include "dfs.size" $size)) }}
    {{- fail (printf "%s is %v: want a size with a unit, such as 2GiB" $name $size) }}
  {{- end }}
{{- end }}
{{- if lt (include "dfs.bytes" .Values.node.memory | int64) 134217728 }}
  {{- fail (printf "node.memory is %v: want 128MiB or more" .Values.node.memory) }}
{{- end }}
{{- if lt (include "dfs.bytes" $cluster.masterMemory | int64) 1073741824 | and $own }}
  {{- fail (printf "cluster.masterMemory is %v: want 1GiB or more" $cluster.masterMemory) }}
{{- end }}
{{- range $name, $policy := dict "cluster.policy" $cluster.policy "storageClass.parameters.policy" .Values.storageClass.parameters.policy }}
  {{- if and $policy (not (regexMatch "(?i)^(copies=[1-5]|ec=([2-9]|1[0-6])\\+[1-4])(,on=[a-z][a-z0-9]{0,14})?$" (toString $policy | nospace))) }}
    {{- fail (printf "%s is %v: want copies=1 to copies=5, or ec=2+1 to ec=16+4, and perhaps ,on=CLASS" $name $policy) }}
  {{- end }}
{{- end }}

{{- with .Values.monitoring }}
  {{- if and .enabled (not .open) (not (and .certificateSecret .serverName)) (or $own $.Values.s3.enabled) }}
    {{- fail "Prometheus must be able to read the metrics: set monitoring.certificateSecret and monitoring.serverName from 'dfs auth certificate', or monitoring.open=true" }}
  {{- end }}
{{- end }}

{{- /* An install with a broken class may serve other classes, so only a new one is refused. helm template cannot tell them apart. */}}
{{- with include "dfs.classMistakes" . | trim }}
  {{- if and $.Release.IsInstall (lookup "v1" "Namespace" "" "kube-system") }}{{ fail . }}{{ end }}
{{- end }}

{{- /* The checks below spare helm a failed release. In helm template lookup finds nothing, and policy.yaml refuses the change. */}}
{{- $state := include "dfs.stateDir" . }}
{{- range lookup "apps/v1" "DaemonSet" .Release.Namespace (printf "%s-keeper" .Release.Name) | dig "spec" "template" "spec" "volumes" list }}
  {{- if and (eq .name "state") (ne .hostPath.path $state) }}
    {{- fail (printf "node.stateDir and driver cannot change, because the nodes find their mounts by %s: end all pods with volumes, uninstall, and install again" .hostPath.path) }}
  {{- end }}
{{- end }}

{{- if $own }}
  {{- range lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-master" .Release.Name) | dig "spec" "template" "spec" "volumes" list }}
    {{- if and (eq .name "master") (ne .hostPath.path (include "dfs.masterDir" $)) }}
      {{- fail (printf "the folder of the masters cannot change, also not by a new first disk: set cluster.masterDir=%s" .hostPath.path) }}
    {{- end }}
  {{- end }}
  {{- range lookup "apps/v1" "DaemonSet" .Release.Namespace (printf "%s-chunk" .Release.Name) | dig "spec" "template" "spec" "volumes" list }}
    {{- if and (hasPrefix "disk-" .name) (not (include "dfs.namedDisks" $ | splitList "," | has (dir .hostPath.path))) }}
      {{- fail (printf "cluster.disks lacks %s: to give up its data, name it in cluster.droppedDisks" (dir .hostPath.path)) }}
    {{- end }}
  {{- end }}
  {{- $nodes := (lookup "v1" "Node" "" "").items | default list }}
  {{- $label := printf "%s/master" .Values.driver }}
  {{- $labelled := 0 }}
  {{- range $nodes }}{{ if eq (dig "metadata" "labels" $label "" .) "true" }}{{ $labelled = add1 $labelled }}{{ end }}{{ end }}
  {{- if gt $labelled (int $cluster.masters) }}
    {{- fail (printf "%d nodes have a master, but cluster.masters is %v. First run 'kubectl annotate --namespace %s statefulset %s-master dfs.io/shrink-to=%v'" $labelled $cluster.masters .Release.Namespace .Release.Name $cluster.masters) }}
  {{- else if and $nodes (not $labelled) (or (lt (len $nodes) (int $cluster.masters)) (and (lt (len $nodes) 3) (not $cluster.policy))) }}
    {{- fail (printf "Kubernetes has %d node(s), which is too few for %v masters and three copies. To try dfs, add --set cluster.masters=1,cluster.policy=copies=1" (len $nodes) $cluster.masters) }}
  {{- end }}
{{- end }}
