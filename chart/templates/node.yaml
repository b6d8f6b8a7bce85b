{{- $node := .Values.node }}
{{- $state := include "dfs.stateDir" . }}
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "dfs.workload" (list . "node") | nindent 2 }}
spec:
  # The new plugin is ready to take the mounts over before the old one ends.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: {{ $node.maxSurge | default 10 }}, maxUnavailable: 0}}
  {{- include "dfs.pods" (list . "node" $node) | nindent 2 }}
      hostNetwork: true
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 120 # to write back
      containers:
        - name: plugin
          {{- include "dfs.image" . | nindent 10 }}
          securityContext: {privileged: true}
          command:
            - dfs-csi
            - respawn
            - --
            - dfs-csi
            - node
            - --driver={{ .Values.driver }}
            - {{ printf "--masters=%s" (include "dfs.masters" .) | quote }}
            - {{ printf "--kubelet-dir=%s" (clean $node.kubeletDir) | quote }}
            - --state-dir=/var/lib/dfs-csi
            - --memory={{ include "dfs.memory" (list . "node") }}
            - --ready-file=/tmp/ready
            - --log-level={{ .Values.logLevel }}
            {{- if $node.diskCache }}
            - --disk-cache=/var/cache/dfs
            - --disk-cache-size={{ include "dfs.size" $node.diskCacheSize }}
            {{- end }}
            {{- if and .Values.monitoring.enabled .Values.monitoring.open }}
            - --admin-listen=:7780
            - --admin-open
            {{- end }}
          env: [{name: DFS_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          # It never gives up: the plugin may wait for the controller or the keeper.
          startupProbe: {exec: {command: [dfs-csi, probe, --file=/tmp/ready]}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 1000000}
          resources: {{ include "dfs.resources" (list . "node") }}
          volumeMounts:
            - {name: kubelet, mountPath: {{ clean $node.kubeletDir | quote }}, mountPropagation: Bidirectional}
            - {name: state, mountPath: /var/lib/dfs-csi}
            - {name: fuse, mountPath: /dev/fuse}
            {{- if $node.diskCache }}
            - {name: cache, mountPath: /var/cache/dfs}
            {{- end }}
      volumes:
        - {name: kubelet, hostPath: {path: {{ clean $node.kubeletDir | quote }}, type: Directory}}
        - {name: state, hostPath: {path: {{ quote $state }}, type: DirectoryOrCreate}}
        - {name: fuse, hostPath: {path: /dev/fuse, type: CharDevice}}
        {{- with $node.diskCache }}
        - {name: cache, hostPath: {path: {{ clean . | quote }}, type: DirectoryOrCreate}}
        {{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "dfs.workload" (list . "keeper") | nindent 2 }}
spec:
  # A keeper ends only while a plugin has the mounts, and a plugin only when the next one has them.
  # The new keeper waits beside the old one. It requests nothing, so that it needs no room for that.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: {{ $node.maxSurge | default 10 }}, maxUnavailable: 0}}
  {{- include "dfs.pods" (list . "keeper" $node) | nindent 2 }}
      hostNetwork: true
      hostPID: true
      terminationGracePeriodSeconds: 60 # it waits for a plugin that restarts
      containers:
        - name: keeper
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" 0 | nindent 10 }}
          command: [dfs-csi, keeper, --state-dir=/var/lib/dfs-csi, --log-level={{ .Values.logLevel }}]
          startupProbe: {exec: {command: [dfs-csi, probe, --socket=/var/lib/dfs-csi/keeper.sock]}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 1000000}
          volumeMounts: [{name: state, mountPath: /var/lib/dfs-csi}]
      volumes: [{name: state, hostPath: {path: {{ quote $state }}, type: DirectoryOrCreate}}]
