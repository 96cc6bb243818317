# Makes dmutex-0 the only voter, after half of the volumes or more are lost. Stop all members first.
# See docs/KUBERNETES-OPERATING.md.
apiVersion: v1
kind: Pod
metadata: {name: recover}
spec:
  restartPolicy: Never
  enableServiceLinks: false
  securityContext: {runAsNonRoot: true, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: recover
      image: dmutex:dev
      args: [recover, --config=/config/agent.toml, --state=/state, --name=dmutex-0, --insecure, --yes]
      volumeMounts: [{name: config, mountPath: /config}, {name: state, mountPath: /state}]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
  volumes:
    - {name: config, configMap: {name: dmutex}}
    - {name: state, persistentVolumeClaim: {claimName: state-dmutex-0}}
