apiVersion: v1
kind: Service
metadata:
  name: {{ include "dmutex.name" . }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
spec:
  # A lease belongs to one agent, so callers need the addresses of the pods and not a load balancer.
  clusterIP: None
  publishNotReadyAddresses: true # Members must reach each other before they are ready.
  selector: {{- include "dmutex.selector" . | nindent 4 }}
  ports:
    - {name: member, port: 7970, appProtocol: tcp}
    - {name: api, port: 7980}
    - {name: monitoring, port: 7990}
