{{- $s3 := .Values.s3 }}
{{- if $s3.enabled }}
{{- $browser := $s3.browser | default dict }}{{/* helm upgrade --reuse-values lacks it */}}
{{- $secret := printf "%s-s3-token" .Release.Name }}
{{- if not (include "dfs.own" .) }}
{{- $secret = printf "%s-s3" .Release.Name }}
apiVersion: v1
kind: Secret
metadata: {{- include "dfs.metadata" (list . "s3") | nindent 2 }}
data:
  masters: {{ printf "%s@%s" (trim $s3.token | splitList "@" | first) (include "dfs.masters" .) | b64enc }}
---
{{- end }}
# This account has no role. With its token, a gateway reads the public keys by which it checks the tokens of other pods.
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dfs.metadata" (list . "s3") | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dfs.metadata" (list . "s3") | nindent 2 }}
spec:
  replicas: {{ $s3.replicas }}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}}
  {{- include "dfs.pods" (list . "s3" (omit .Values.controller "priorityClassName")) | nindent 2 }}
      {{- include "dfs.spread" (list . "s3") | nindent 6 }}
      containers:
        - name: s3
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" 65534 | nindent 10 }}
          command:
            - dfs-s3
            - --listen=:7600
            - --advertise={{ .Release.Name }}-s3.{{ .Release.Namespace }}.svc
            - --admin-listen=:7680
            - --admin-open={{ and .Values.monitoring.enabled .Values.monitoring.open }}
            - --dir=/keys
            - --log-level={{ .Values.logLevel }}
            - {{ empty $s3.tlsSecret | ternary "--plain-http" "--tls-certificate=/tls/tls-combined.pem" }}
            {{- with $s3.trustedProxies }}
            - {{ join "," . | printf "--trusted-proxies=%s" | quote }}
            {{- end }}
            {{- if $browser.enabled }}
            - --browser-listen=:7601
            - {{ $browser.endpoint | default "" | printf "--browser-endpoint=%s" | quote }}
            {{- end }}
            {{- range $s3.args }}
            - {{ quote . }}
            {{- end }}
          env: [{name: DFS_MASTERS, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: masters}}}]
          ports: [{name: s3, containerPort: 7600}, {name: metrics, containerPort: 7680}{{ if $browser.enabled }}, {name: browser, containerPort: 7601}{{ end }}]
          readinessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, timeoutSeconds: 5}
          resources: {{ toJson $s3.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: keys, mountPath: /keys}
            {{- if $s3.tlsSecret }}
            - {name: tls, mountPath: /tls}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: keys, emptyDir: {medium: Memory}} # the key ends with the pod, and stays on no disk
        {{- with $s3.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "dfs.metadata" (list . "s3") | nindent 2 }}
spec:
  type: {{ $s3.serviceType }}
  selector: {{- include "dfs.selector" (list . "s3") | nindent 4 }}
  ports: [{name: s3, port: 7600}{{ if $browser.enabled }}, {name: browser, port: 7601}{{ end }}]
---
{{ include "dfs.budget" (list . "s3") }}
{{- end }}
