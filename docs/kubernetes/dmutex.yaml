# Three agents with stable names. Make the keys first, for the names of the pods:
#
#   dmutex keygen --ca keys --member dmutex-0 --member dmutex-1 --member dmutex-2
#   dmutex keygen --out keys/api.token
#   kubectl create secret generic dmutex-0 --from-file=keys/dmutex-0
#   kubectl create secret generic dmutex-1 --from-file=keys/dmutex-1
#   kubectl create secret generic dmutex-2 --from-file=keys/dmutex-2
#   kubectl create secret generic dmutex-api --from-file=keys/api.token
#   kubectl apply -f dmutex.yaml
#
# ca.key makes members: it stays where it was made. Programs use the API of the agent in
# their own pod (a container more), or are clients of their own (dmutex agent with a client's
# keys, or the library).
#
# Add or remove one member at a time. Changing several at once can cause two holders of a lock.
#
# To add dmutex-3, create its keys and its secret as above. Add it to peers, volumeMounts and volumes,
# set replicas to 4, and apply. The new pod starts, and a rolling update gives the other pods the new
# list. Wait until "dmutex members" shows one list before you add dmutex-4. Locks that are held in a
# restarting pod are lost. Other locks can be lost as well if the cluster's DNS caches the old address
# of a restarted pod.
#
# To remove the last member, take it out of peers, change nothing else, and apply. Delete the pods that
# stay one by one, and wait until each is ready again. When "dmutex members" tells you to stop the
# removed member, lower replicas by one, take its volume out, and apply.
apiVersion: v1
kind: Service
metadata:
  name: dmutex
  labels: {app: dmutex}
spec:
  clusterIP: None # headless: each pod has a name
  publishNotReadyAddresses: true # members need each other to become ready
  selector: {app: dmutex}
  ports:
    - {name: member-tcp, port: 7946, protocol: TCP}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: dmutex
data:
  agent.toml: |
    peers          = ["dmutex-0=dmutex-0.dmutex", "dmutex-1=dmutex-1.dmutex", "dmutex-2=dmutex-2.dmutex"]
    api            = "0.0.0.0:7980" # for the probes; all else wants the token
    api-token-file = "/keys/api/api.token"
    state          = "/state"
    log-format     = "json"
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dmutex
spec:
  maxUnavailable: 1 # a majority stays
  selector:
    matchLabels: {app: dmutex}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dmutex
spec:
  serviceName: dmutex
  replicas: 3
  podManagementPolicy: Parallel # members wait for each other
  minReadySeconds: 5 # a member that starts from scratch grants nothing for T x 1.1 = 3.3 s
  selector:
    matchLabels: {app: dmutex}
  template:
    metadata:
      labels: {app: dmutex}
    spec:
      enableServiceLinks: false # variables DMUTEX_... of services are no settings
      terminationGracePeriodSeconds: 43 # T + 30 s + 10 s: it waits for commands that hold locks
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: dmutex}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001 # reads the keys, writes the state
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: dmutex:latest # your own: the program as /usr/local/bin/dmutex
          command: ["/usr/local/bin/dmutex", "agent"]
          args:
            - --config=/config/agent.toml
            - --keys=/keys/$(POD_NAME) # they say which member this is
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: member-tcp, containerPort: 7946, protocol: TCP}
            - {name: api, containerPort: 7980, protocol: TCP}
          startupProbe:
            httpGet: {path: /healthz, port: api}
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet: {path: /healthz, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe: # without the token it answers by its status alone
            httpGet: {path: /readyz, port: api}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi} # no limit of CPU: a throttled agent answers late
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: ["ALL"]}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: state, mountPath: /state}
            - {name: dmutex-0, mountPath: /keys/dmutex-0, readOnly: true}
            - {name: dmutex-1, mountPath: /keys/dmutex-1, readOnly: true}
            - {name: dmutex-2, mountPath: /keys/dmutex-2, readOnly: true}
            - {name: api, mountPath: /keys/api, readOnly: true}
      volumes:
        - name: config
          configMap: {name: dmutex}
        # Files of secrets that everybody can read are refused.
        - {name: dmutex-0, secret: {secretName: dmutex-0, defaultMode: 0440}}
        - {name: dmutex-1, secret: {secretName: dmutex-1, defaultMode: 0440}}
        - {name: dmutex-2, secret: {secretName: dmutex-2, defaultMode: 0440}}
        - {name: api, secret: {secretName: dmutex-api, defaultMode: 0440}}
  # A member remembers its peers and T here. An emptyDir would be lost in a rolling update.
  # A restart is clean only if the new pod runs on the same machine within 0.9 T: do not count on it.
  volumeClaimTemplates:
    - metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi} # two small files; take the least that your storage class allows
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete} # a pod that joins later must not find an old list
