# Three replicas of the example of dmutex/contrib/resourcelock, each on a node of its own.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: manager
spec:
  replicas: 3
  selector:
    matchLabels: {app: manager}
  template:
    metadata:
      labels: {app: manager}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: manager}}}
      containers:
        - name: app
          image: manager:test
          env:
            - {name: DMUTEX_API, value: "https://dmutex.default.svc:7980"}
            - {name: DMUTEX_API_TOKEN_FILE, value: /etc/dmutex/token}
            - {name: DMUTEX_API_CA_FILE, value: /etc/dmutex/ca.crt}
          volumeMounts: [{name: dmutex, mountPath: /etc/dmutex}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumes:
        - name: dmutex
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: dmutex-token-operator}
              - secret: {name: dmutex-api, items: [{key: ca.crt, path: ca.crt}]}
