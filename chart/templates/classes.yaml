apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driver }}
spec:
  attachRequired: false
  podInfoOnMount: true
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .create }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | default $.Release.Name | quote }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ quote .default }}
provisioner: {{ $.Values.driver }}
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy }}
{{- with .mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
{{- with .parameters }}
parameters:
  {{- range $key, $value := . }}
  {{ $key }}: {{ include "dfs.text" $value | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (include "dfs.snapshots" .) .Values.snapshotClass.create }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshotClass.name | default .Release.Name | quote }}
  {{- with .Values.snapshotClass.labels }}
  labels:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ quote $value }}
    {{- end }}
  {{- end }}
  annotations:
    snapshot.storage.kubernetes.io/is-default-class: "true" # for this driver
driver: {{ .Values.driver }}
deletionPolicy: {{ .Values.snapshotClass.deletionPolicy }}
{{- end }}
