{{- define "dfs.rights.controller" }}
everywhere:
  - {apiGroups: [""], resources: [pods, nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get]}
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [get, list, watch]}
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests/approval, certificatesigningrequests/status], verbs: [update]}
  - {apiGroups: [certificates.k8s.io], resources: [signers], resourceNames: [{{ .Values.driver }}/node], verbs: [approve, sign]}
  # The sidecars change these.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create, update, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, volumeattributesclasses], verbs: [get, list, watch]}
  {{- if include "dfs.snapshots" . }}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
  {{- end }}
here:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-csi-keys], verbs: [get, update]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-csi-token], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], verbs: [create, list, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create, get, update]}
{{- end }}

{{- define "dfs.rights.node" }}
everywhere:
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get]}
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}

{{- define "dfs.rights.operator" }}
everywhere:
  - {apiGroups: [""], resources: [nodes], verbs: [list, watch, patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
here:
  - {apiGroups: [""], resources: [pods], verbs: [list, create, delete]}
  - {apiGroups: [""], resources: [podtemplates], resourceNames: [{{ .Release.Name }}-guard], verbs: [get]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [create, get, patch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create, get, update]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ .Release.Name }}-chunk], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}-master], verbs: [get, patch]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-cluster], verbs: [get, update]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-admin], verbs: [get]}
{{- end }}

{{- define "dfs.rights.master" }}
everywhere:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]} # to see whether the next pod has room
  - {apiGroups: [""], resources: [events], verbs: [create]}
here:
  - {apiGroups: [apps], resources: [statefulsets, deployments], resourceNames: [{{ .Release.Name }}-master, {{ .Release.Name }}-operator], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range list "cluster" "admin" "master-token" "chunk-token" "csi-token" "s3-token" }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
    verbs: [get, update]
{{- end }}

{{- define "dfs.rights.chunk" }}
everywhere:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]} # to see whether the next pod has room
  - {apiGroups: [""], resources: [events], verbs: [create]}
here:
  - {apiGroups: [apps], resources: [daemonsets, deployments], resourceNames: [{{ .Release.Name }}-chunk, {{ .Release.Name }}-operator], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-chunk-token], verbs: [get]}
{{- end }}

{{- range concat (list "controller" "node") (empty (include "dfs.own" .) | ternary list (list "operator" "master" "chunk")) }}
{{ include "dfs.account" (list $ . (include (printf "dfs.rights.%s" .) $)) }}
{{- end }}
