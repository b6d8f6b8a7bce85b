{{- if include "dfs.own" . }}
{{- $cluster := .Values.cluster }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dfs.workload" (list . "operator") | nindent 2 }}
spec:
  replicas: {{ .Values.controller.replicas | default 2 }}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  minReadySeconds: 3
  {{- /* It may also run wherever the cluster does. It requests nothing, so that full nodes hold up no repair. */}}
  {{- $tolerations := concat (.Values.controller.tolerations | default list) ($cluster.tolerations | default list) | uniq }}
  {{- include "dfs.pods" (list . "operator" (set (deepCopy .Values.controller) "tolerations" $tolerations)) | nindent 2 }}
      {{- include "dfs.spread" (list . "operator") | nindent 6 }}
      # No daemon stops for a rollout until these have passed.
      initContainers:
        {{- range $name, $flags := dict
          "master" (prepend $cluster.masterArgs (printf "--memory=%s" (include "dfs.memory" (list . "master"))))
          "chunk" (prepend $cluster.chunkArgs (printf "--masters=%s" (include "dfs.masters" .))) }}
        - name: check-{{ $name }}
          {{- include "dfs.image" $ | nindent 10 }}
          {{- include "dfs.confined" 65534 | nindent 10 }}
          command: {{ concat (list (printf "dfs-%s" $name) "--check" "--name=check" "--dir=/tmp") $flags | toJson }}
        {{- end }}
      containers:
        - name: operator
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" 65534 | nindent 10 }}
          command:
            - dfs-csi
            - operator
            - --namespace={{ .Release.Namespace }}
            - --release={{ .Release.Name }}
            - --driver={{ .Values.driver }}
            - {{ printf "--image=%s" (include "dfs.image" . | fromYaml).image | quote }}
            - --has-policy={{ not (empty $cluster.policy) }}
            - --has-selector={{ not (empty $cluster.nodeSelector) }}
          env: [{name: DFS_POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
---
{{ include "dfs.budget" (list . "operator") }}
---
# The operator puts such a pod on each node that the cluster needs. Drains and autoscalers see it, unlike a DaemonSet's.
apiVersion: v1
kind: PodTemplate
metadata: {{- include "dfs.metadata" (list . "guard") | nindent 2 }}
{{- $notes := dict "cluster-autoscaler.kubernetes.io/safe-to-evict" "false" "karpenter.sh/do-not-disrupt" "true" }}
{{ include "dfs.template" (list . "guard" (dict "annotations" $notes "priorityClassName" $cluster.priorityClassName "tolerations" (list (dict "operator" "Exists" "effect" "NoExecute")))) }}
    hostNetwork: true
    terminationGracePeriodSeconds: 0
    containers:
      - name: guard
        {{- include "dfs.image" . | nindent 8 }}
        {{- include "dfs.confined" 65534 | nindent 8 }}
        command: [dfs-csi, guard]
{{- end }}
