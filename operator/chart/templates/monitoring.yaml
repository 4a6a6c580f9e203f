{{- if .Values.monitoring.prometheus }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: redoubt
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  namespaceSelector: {{ with .Values.watchNamespace }}{ matchNames: [{{ quote . }}] }{{ else }}{ any: true }{{ end }}
  selector:
    matchExpressions: [{ key: redoubt.dev/member, operator: In, values: [instance, node] }]
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        # The rules and the dashboard take a job for a cluster.
        - sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_label_redoubt_dev_cluster]
          separator: /
          replacement: redoubt/$1
          targetLabel: job
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: redoubt
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | replace "etcd" "Kubernetes' API" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.grafana }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: redoubt-dashboard
  namespace: {{ .Release.Namespace }}
  labels: { grafana_dashboard: "1" }
data:
  redoubt.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
