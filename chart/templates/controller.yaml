{{- $secret := printf "%s-csi-token" .Release.Name }}
{{- if .Values.existingSecret }}
{{- $secret = .Values.existingSecret }}
{{- else if not (include "dfs.own" .) }}
{{- $secret = printf "%s-existing" .Release.Name }}
apiVersion: v1
kind: Secret
metadata: {{- include "dfs.metadata" (list . "existing") | nindent 2 }}
data:
  masters: {{ include "dfs.list" .Values.existing | b64enc }}
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dfs.workload" (list . "controller") | nindent 2 }}
spec:
  replicas: {{ .Values.controller.replicas | default 2 }}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- include "dfs.pods" (list . "controller" .Values.controller) | nindent 2 }}
      {{- include "dfs.spread" (list . "controller") | nindent 6 }}
      containers:
        - name: controller
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" 65534 | nindent 10 }}
          command:
            - dfs-csi
            - controller
            - --driver={{ .Values.driver }}
            - --endpoint=unix:///csi/csi.sock
            - --keys-secret={{ .Release.Name }}-csi-keys
            - --node-account={{ .Release.Namespace }}/{{ .Release.Name }}-node
            {{- if include "dfs.own" . }}
            - --token-secret={{ .Release.Name }}-csi-token
            {{- end }}
            - --health-listen=:9808
            - --log-level={{ .Values.logLevel }}
          env:
            - {name: DFS_MASTERS, valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: masters}}}
            - {name: POD_NAMESPACE, value: {{ quote .Release.Namespace }}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            {{- with .Values.existing }}
            - {name: TOKEN_CHECKSUM, value: {{ toJson . | sha256sum | trunc 8 | quote }}} # a new token restarts the pod
            {{- end }}
          readinessProbe: {httpGet: {path: /healthz, port: 9808}, periodSeconds: 2, timeoutSeconds: 5}
          resources: {{ toJson .Values.controller.resources }}
          volumeMounts: [{name: socket, mountPath: /csi}]
        {{- /* A claim waits at most 30 s for the next try, when a clone is done or the cluster is back. */}}
        {{- $sidecars := dict "provisioner" (list "--extra-create-metadata") "resizer" (list "--handle-volume-inuse-error=false") }}
        {{- if include "dfs.snapshots" . }}{{ $_ := set $sidecars "snapshotter" (list "--extra-create-metadata") }}{{ end }}
        {{- range $name, $flags := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.controller (printf "%sImage" $name) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "dfs.confined" 65534 | nindent 10 }}
          command: {{ concat (list (printf "/csi-%s" $name) "--csi-address=/csi/csi.sock" "--leader-election" "--timeout=60s" "--retry-interval-max=30s" "--kube-api-qps=50" "--kube-api-burst=100") $flags | toJson }}
          resources: {{ toJson $.Values.controller.resources }}
          volumeMounts: [{name: socket, mountPath: /csi}]
        {{- end }}
      volumes: [{name: socket, emptyDir: {}}]
---
{{ include "dfs.budget" (list . "controller") }}
