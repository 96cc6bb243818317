{{- $bootstrap := eq (toString .Values.bootstrap) "true" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dmutex.name" . }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
data:
  agent.toml: | {{- include "dmutex.config" (list . $bootstrap) | nindent 4 }}
  client.toml: | {{- include "dmutex.config" (list . false) | nindent 4 }}
