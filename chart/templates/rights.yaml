{{- define "dfs.rights.controller" }}
everywhere:
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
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
{{- end }}

{{- define "dfs.rights.node" }}
everywhere:
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}

{{- define "dfs.rights.found" }}
everywhere:
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, patch]}
here:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ .Release.Name }}-chunk], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-cluster], verbs: [get, update]}
{{- end }}

{{- define "dfs.rights.master" }}
everywhere:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
here:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range list "cluster" "master-token" "chunk-token" "csi-token" "s3-token" }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
    verbs: [get, update]
{{- end }}

{{- define "dfs.rights.chunk" }}
everywhere:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
here:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-chunk-token], verbs: [get]}
{{- end }}

{{- range concat (list "controller" "node") (empty (include "dfs.own" .) | ternary list (list "found" "master" "chunk")) }}
{{ include "dfs.account" (list $ . (include (printf "dfs.rights.%s" .) $)) }}
{{- end }}
