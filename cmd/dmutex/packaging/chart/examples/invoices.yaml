# A Job without a sidecar. It calls the members with an API token that permits only the locks billing/*.
# Apply it in the namespace "default", beside the release "dmutex". See docs/recipes/KUBERNETES.md.
apiVersion: batch/v1
kind: Job
metadata: {name: invoices}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      securityContext: {runAsNonRoot: true, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: app
          image: dmutex:dev
          args: [lock, billing/invoices, --, dmutex, --version]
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
              - secret: {name: dmutex-token-billing}
              - secret: {name: dmutex-api, items: [{key: ca.crt, path: ca.crt}]}
