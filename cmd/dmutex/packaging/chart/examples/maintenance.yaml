# A pod with a shell and the volume of dmutex-0, for a backup, a restore or a recovery. For another member,
# replace each "dmutex-0". See docs/operating/BACKUP.md and docs/operating/KUBERNETES-OPERATING.md.
apiVersion: v1
kind: Pod
metadata:
  name: maintenance
  annotations: {kubectl.kubernetes.io/default-container: shell}
spec:
  enableServiceLinks: false # dmutex would mistake the variables of the Service dmutex for settings.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch # The files of a running member must not change.
    seccompProfile: {type: RuntimeDefault}
  affinity:
    podAffinity: # Most volumes can be attached to only one node.
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {statefulset.kubernetes.io/pod-name: dmutex-0}
  initContainers:
    - name: install
      image: dmutex:dev
      args: [install, /opt/dmutex]
      volumeMounts: [{name: program, mountPath: /opt/dmutex}]
      securityContext: &restricted
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
  containers:
    - name: shell
      image: busybox:1.37
      command: [sleep, "2147483647"]
      env:
        - {name: DMUTEX_CONFIG, value: /etc/dmutex/config/agent.toml}
        - {name: DMUTEX_INSECURE, value: "true"} # This pod starts no agent, so it needs no credentials.
        - {name: DMUTEX_NAME, value: dmutex-0}
        - {name: DMUTEX_STATE, value: /var/lib/dmutex}
      volumeMounts:
        - {name: program, mountPath: /usr/local/bin}
        - {name: config, mountPath: /etc/dmutex/config}
        - {name: state, mountPath: /var/lib/dmutex}
        - {name: tmp, mountPath: /tmp}
      securityContext: *restricted
  volumes:
    - {name: program, emptyDir: {}}
    - {name: config, configMap: {name: dmutex}}
    - {name: state, persistentVolumeClaim: {claimName: state-dmutex-0}}
    - {name: tmp, emptyDir: {}}
