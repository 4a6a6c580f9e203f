{{- $name := printf "redoubt-operator-%s" .Release.Namespace }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: redoubt-operator
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
rules:
  - { apiGroups: [redoubt.dev], resources: [clusters], verbs: [get, list, watch, patch] }
  - { apiGroups: [redoubt.dev], resources: [snapshots], verbs: [get, list, watch, create, patch, delete] }
  - { apiGroups: [redoubt.dev], resources: [clusters/status, snapshots/status], verbs: [patch] }
  - { apiGroups: [redoubt.dev], resources: [clusters/finalizers], verbs: [update] }
  - { apiGroups: [""], resources: [pods], verbs: [get, list, watch, create, patch, delete] }
  - { apiGroups: [""], resources: [pods/status], verbs: [patch] }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create] }
  - { apiGroups: [""], resources: [pods/exec], verbs: [get, create] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, patch, delete] }
  # It can grant members only what it has itself, hence update.
  - { apiGroups: [""], resources: [secrets], verbs: [get, create, patch, update, deletecollection] }
  - { apiGroups: [""], resources: [configmaps], verbs: [get, list, create, patch, delete] }
  - { apiGroups: [""], resources: [services], verbs: [get, create, patch] }
  - { apiGroups: [""], resources: [serviceaccounts], verbs: [get, create, patch, delete] }
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, create, patch] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch] }
  - { apiGroups: [rbac.authorization.k8s.io], resources: [roles, rolebindings], verbs: [get, create, patch] }
  - { apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if .Values.watchNamespace }}RoleBinding{{ else }}ClusterRoleBinding{{ end }}
metadata:
  name: {{ $name }}
  {{- with .Values.watchNamespace }}
  namespace: {{ quote . }}
  {{- end }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: redoubt-operator, namespace: {{ .Release.Namespace }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-zones
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [list] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-zones
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-zones }
subjects:
  - { kind: ServiceAccount, name: redoubt-operator, namespace: {{ .Release.Namespace }} }
