# A Deployment in which one pod at a time runs the application. The other pods wait for their turn.
# Apply it in the namespace of the release "dmutex". See docs/recipes/KUBERNETES.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: leader
spec:
  replicas: 3
  selector:
    matchLabels: {app: leader}
  template:
    metadata:
      labels: {app: leader}
    spec:
      containers:
        - name: app
          image: busybox:1.37 # Put your image here, and your command into args.
          # The word after "lock" is the name of the lock. Give each application its own name.
          # If the URL fails three times in a row, the application is stopped and another pod takes over.
          command: [/opt/dmutex/dmutex, lock, leader, '--health-url=http://127.0.0.1:8080/healthz', --health-interval=5s, --]
          args: [sh, -c, 'echo "$HOSTNAME is the leader, with the fencing token $DMUTEX_TOKEN"; cd /dev/shm; echo ok >healthz; exec httpd -f -p 8080']
          resources:
            requests: {cpu: 100m} # If a busy node starves "dmutex lock", the lock is lost.
          volumeMounts:
            - {name: program, mountPath: /opt/dmutex}
            - {name: socket, mountPath: /run/dmutex}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      enableServiceLinks: false # The agent would mistake the variables of the Service dmutex for settings.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532 # This group can read the agent's secret, and open its socket.
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # This container copies the program dmutex into a volume. Omit it if your image has the program.
        - name: install
          image: dmutex:dev
          args: [install, /opt/dmutex]
          volumeMounts: [{name: program, mountPath: /opt/dmutex}]
          securityContext: *restricted
        # This agent is a client of the cluster. Each container that mounts its socket can use it.
        - name: agent
          image: dmutex:dev
          restartPolicy: Always # A sidecar starts before the application, and stops after it.
          args: [agent, --config=/etc/dmutex/config/agent.toml, --keys=/etc/dmutex/keys, "--monitoring=:7990"]
          startupProbe:
            httpGet: {path: /readyz, port: 7990} # This probe sends no message to the members.
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 300
          resources:
            requests: {cpu: 50m, memory: 32Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/dmutex/config}
            - {name: keys, mountPath: /etc/dmutex/keys}
            - {name: socket, mountPath: /run/dmutex}
          securityContext: *restricted
      volumes:
        - {name: program, emptyDir: {}}
        - {name: socket, emptyDir: {}}
        - {name: config, configMap: {name: dmutex}}
        - {name: keys, secret: {secretName: dmutex-client, defaultMode: 0440}}
