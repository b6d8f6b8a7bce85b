apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: dfs-{{ .Values.driver }}}
description: Pods of dfs that run beside their predecessors during a rollout. They come first, and end no other pod.
value: 1000000000
preemptionPolicy: Never
---
# GKE admits the system's classes only in a namespace that has a quota for them.
apiVersion: v1
kind: ResourceQuota
metadata: {{- include "dfs.metadata" (list . "critical") | nindent 2 }}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
