apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "dmutex.name" . }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "dmutex.selector" . | nindent 6 }}
