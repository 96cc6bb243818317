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
    - port: api
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials:
          name: {{ .Values.serviceMonitor.tokenSecret | default (printf "%s-token-read" (include "dmutex.name" .)) }}
          key: token
      {{- if .Values.api.tls }}
      scheme: https
      tlsConfig:
        serverName: {{ include "dmutex.host" . }}
        ca:
          secret: {name: {{ include "dmutex.caSecret" . }}, key: ca.crt}
      {{- end }}
{{- end }}
