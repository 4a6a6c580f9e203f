# The operator's image. Required.
image: ""
# The image of Clusters that name none. Changing it updates them all. Required.
serverImage: ""
# Names of Secrets for pulling the operator's image.
imagePullSecrets: []
# The only namespace whose Clusters it manages, and in which it has rights. Empty for all.
watchNamespace: ""

resources:
  requests: { cpu: 20m, memory: 64Mi }
nodeSelector: {}
tolerations: []

monitoring:
  # A PodMonitor and a PrometheusRule. They need the Prometheus Operator.
  prometheus: false
  # Labels by which your Prometheus selects those two.
  labels: {}
  # A ConfigMap with a dashboard, labelled for Grafana's sidecar.
  grafana: false
