{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "dmutex.name" . }}
  labels:
    {{- include "dmutex.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "dmutex.selector" . | nindent 6 }}
  endpoints:
    - port: monitoring
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
