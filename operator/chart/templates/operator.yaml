apiVersion: apps/v1
kind: Deployment
metadata:
  name: redoubt-operator
  namespace: {{ .Release.Namespace }}
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: redoubt-operator }
  template:
    metadata:
      labels: { app.kubernetes.io/name: redoubt-operator }
    spec:
      serviceAccountName: redoubt-operator
      imagePullSecrets: [{{ range .Values.imagePullSecrets }}{ name: {{ quote . }} }, {{ end }}]
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: operator
          image: {{ required "set image to the operator's image" .Values.image | quote }}
          command:
            - redoubt-operator
            - run
            - {{ required "set serverImage to Redoubt's image" .Values.serverImage | quote }}
            {{- with .Values.watchNamespace }}
            - {{ quote . }}
            {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
