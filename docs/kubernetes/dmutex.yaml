# This manifest runs three agents with stable names. First create a certificate for each pod:
#
#   dmutex keygen --ca keys --member dmutex-0 --member dmutex-1 --member dmutex-2
#   dmutex keygen --out keys/api.token
#   kubectl create secret generic dmutex-0 --from-file=keys/dmutex-0
#   kubectl create secret generic dmutex-1 --from-file=keys/dmutex-1
#   kubectl create secret generic dmutex-2 --from-file=keys/dmutex-2
#   kubectl create secret generic dmutex-api --from-file=keys/api.token
#   kubectl apply -f dmutex.yaml
#
# ca.key signs member certificates. Store it offline.
#
# To lock from an application, run an agent as a sidecar in its pod and use that agent's HTTP API.
# A sidecar that is not one of these members needs a client certificate. A Go program can instead
# embed the library as a client.
#
# When all three pods are ready, delete the bootstrap line below and apply again. Otherwise three pods
# with new volumes could form a second cluster.
#
# To grow from three members to five:
#
#   1. Create the certificates and the secrets of dmutex-3 and dmutex-4 as above.
#   2. Add both to peers, volumeMounts and volumes, and apply. Wait for the rolling update.
#   3. Set replicas to 5, and apply. The new pods become ready when they are voters.
#
# Keep this order. A new pod is not ready until a majority of the voters list it, so it would block the
# rolling update that gives them the new peers. Locks that are held in a restarting pod are lost. After
# each change of the voters, all pods are not ready for a few seconds, although they keep granting locks.
#
# To shrink again, take the last members out of peers, change nothing else, and apply. Delete the pods
# one by one, beginning with dmutex-0, and wait until each is ready again. When "dmutex members" no
# longer shows the removed members as voters, lower replicas, take their volumes out, and apply.
apiVersion: v1
kind: Service
metadata:
  name: dmutex
  labels: {app: dmutex}
spec:
  clusterIP: None # A headless service gives each pod a DNS name.
  publishNotReadyAddresses: true # Members must reach each other before they are ready.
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
    bootstrap      = ["dmutex-0", "dmutex-1", "dmutex-2"]
    api            = "0.0.0.0:7980" # The probes need this. Requests for data and locks require the token.
    api-token-file = "/keys/api/api.token"
    state          = "/state"
    log-format     = "json"
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dmutex
spec:
  maxUnavailable: 1 # This preserves a majority.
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
  podManagementPolicy: Parallel # No member becomes ready on its own.
  # A restarted pod is ready when a majority of the voters reach it. Other voters and clients may still
  # have its old address, so wait for longer than the DNS cache (30 s in CoreDNS) before the next pod.
  minReadySeconds: 35
  selector:
    matchLabels: {app: dmutex}
  template:
    metadata:
      labels: {app: dmutex}
    spec:
      enableServiceLinks: false # The agent would mistake the DMUTEX_* service variables for settings.
      terminationGracePeriodSeconds: 43 # The lease TTL and 30 s to drain, plus 10 s to close.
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
        fsGroup: 10001 # The agent reads its credentials and writes its state through this group.
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: dmutex:latest # Build your own image, with the program at /usr/local/bin/dmutex.
          command: ["/usr/local/bin/dmutex", "agent"]
          args:
            - --config=/config/agent.toml
            - --keys=/keys/$(POD_NAME) # The certificate determines the member name.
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
          readinessProbe: # Without the API token, the response omits the details.
            httpGet: {path: /readyz, port: api}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi} # Set no CPU limit, because a throttled agent responds late.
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
        # The agent rejects secret files that all users can read.
        - {name: dmutex-0, secret: {secretName: dmutex-0, defaultMode: 0440}}
        - {name: dmutex-1, secret: {secretName: dmutex-1, defaultMode: 0440}}
        - {name: dmutex-2, secret: {secretName: dmutex-2, defaultMode: 0440}}
        - {name: api, secret: {secretName: dmutex-api, defaultMode: 0440}}
  # This is the state directory. A pod with an empty volume joins as a new member. If half of the
  # volumes are lost at once, locks stop until you run "dmutex recover". Never restore a snapshot.
  # Do not rely on clean restarts: the new pod would have to start on the same machine within 2.7 s
  # (this scales with ttl).
  volumeClaimTemplates:
    - metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi} # The files are small. Use the minimum of your storage class.
  # With the volumes retained, scaling down too far can be undone by scaling up again.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain}
