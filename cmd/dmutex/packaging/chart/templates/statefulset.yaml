apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "dmutex.name" . }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    # The next upgrade compares these values with its own. See refusals.yaml.
    dmutex/voters: {{ include "dmutex.voters" . | quote }}
    dmutex/pod: {{ include "dmutex.pod" . | sha256sum | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "dmutex.name" . }}
  podManagementPolicy: Parallel # No member becomes ready on its own.
  selector:
    matchLabels: {{- include "dmutex.selector" . | nindent 6 }}
  template: {{- include "dmutex.pod" . | nindent 4 }}
  # The volumes outlive their pods, so scaling up again undoes a scale-down that went too far.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
