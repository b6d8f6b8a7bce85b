{{- $name := printf "%s.%s.dfs.io" .Release.Name .Release.Namespace }}
# The API server refuses the changes that would stop the cluster or its mounts, whichever tool applies them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: {{ $name }}}
spec:
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector:
      matchLabels: {app.kubernetes.io/name: dfs, app.kubernetes.io/instance: {{ quote .Release.Name }}}
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets, daemonsets, deployments], scope: "*"}]
  variables:
    - {name: was, expression: "oldObject.metadata.?annotations.orValue({})"}
    - {name: now, expression: "object.metadata.?annotations.orValue({})"}
    - {name: oldPod, expression: "dyn(oldObject.spec).template.spec"}
    - {name: newPod, expression: "dyn(object.spec).template.spec"}
  validations:
    - expression: >-
        !(request.name in ['{{ .Release.Name }}-node', '{{ .Release.Name }}-keeper']) || 'dfs.io/fewer-nodes' in variables.was ||
        variables.newPod.?nodeSelector.orValue({}).all(key, variables.oldPod.?nodeSelector[?key] == variables.newPod.nodeSelector[?key]) &&
        variables.oldPod.?tolerations.orValue([]).all(old, old in variables.newPod.?tolerations.orValue([])) &&
        (!has(variables.newPod.affinity) || variables.newPod.?affinity == variables.oldPod.?affinity)
      message: >-
        this node.nodeSelector, node.affinity or node.tolerations may leave out nodes, whose pods would lose their mounts. If no such node uses a volume, first run
        'kubectl annotate --namespace {{ .Release.Namespace }} daemonset {{ .Release.Name }}-node {{ .Release.Name }}-keeper dfs.io/fewer-nodes=true'
    {{- range $key, $message := dict
      "dfs.io/state-dir" "node.stateDir and driver cannot change without an uninstall, because the nodes find their mounts by "
      "dfs.io/master-dir" "the folder of the masters cannot change, also not by a new first disk: set cluster.masterDir=" }}
    - expression: "!('{{ $key }}' in variables.was && '{{ $key }}' in variables.now) || variables.was['{{ $key }}'] == variables.now['{{ $key }}']"
      messageExpression: "'{{ $message }}' + string(variables.was['{{ $key }}'])"
    {{- end }}
    - expression: >-
        !('dfs.io/disks' in variables.was && 'dfs.io/named-disks' in variables.now) ||
        string(variables.was['dfs.io/disks']).split(',').all(disk, disk in string(variables.now['dfs.io/named-disks']).split(','))
      messageExpression: "'cluster.disks lacks one of ' + string(variables.was['dfs.io/disks']) + ': to give up its data, name it in cluster.droppedDisks'"
    - expression: >-
        !('dfs.io/voters' in variables.was) || dyn(object.spec).replicas >= dyn(oldObject.spec).replicas ||
        dyn(object.spec).replicas >= int(variables.was['dfs.io/voters'])
      message: >-
        cluster.masters is less than the number of masters. First run
        'kubectl annotate --namespace {{ .Release.Namespace }} statefulset {{ .Release.Name }}-master dfs.io/shrink-to=NUMBER'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: {{ $name }}}
spec: {policyName: {{ $name }}, validationActions: [Deny]}
---
# The plugins of a second release with this driver would take the mounts of the first, and could not serve them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: driver.{{ $name }}}
spec:
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchLabels: {app.kubernetes.io/name: dfs}
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [statefulsets, daemonsets, deployments], scope: "*"}]
  validations:
    - expression: >-
        !has(object.metadata.annotations) || !('dfs.io/state-dir' in object.metadata.annotations) ||
        !object.metadata.annotations['dfs.io/state-dir'].endsWith('/{{ .Values.driver }}') ||
        request.namespace == '{{ .Release.Namespace }}' && object.metadata.labels['app.kubernetes.io/instance'] == '{{ .Release.Name }}'
      message: >-
        the driver {{ .Values.driver }} belongs to the release {{ .Release.Name }} in the namespace {{ .Release.Namespace }}: use that release, or set another driver.
        If that release is gone, run 'kubectl delete validatingadmissionpolicy driver.{{ $name }}'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: driver.{{ $name }}}
spec: {policyName: driver.{{ $name }}, validationActions: [Deny]}
{{- if include "dfs.own" . }}
---
# kubectl scale sends an object without the labels and annotations that the policy above reads.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: scale.{{ $name }}}
spec:
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector: {}
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets/scale], resourceNames: [{{ .Release.Name }}-master], scope: "*"}]
  validations:
    - expression: "object.?spec.?replicas.orValue(0) >= oldObject.?spec.?replicas.orValue(0)"
      message: >-
        with fewer pods the masters can lose their majority. First run
        'kubectl annotate --namespace {{ .Release.Namespace }} statefulset {{ .Release.Name }}-master dfs.io/shrink-to=NUMBER', and then lower cluster.masters
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: scale.{{ $name }}}
spec: {policyName: scale.{{ $name }}, validationActions: [Deny]}
{{- end }}
