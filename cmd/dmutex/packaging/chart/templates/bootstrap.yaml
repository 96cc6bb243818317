{{- /*
Pods with empty volumes found a new cluster only while they have the setting "bootstrap". The setting
must disappear after the first start, or the loss of all volumes would silently found a second cluster.
So it is not part of the release, where a rollback could restore it. Three hooks manage it:

1. The first hook creates the ConfigMap NAME-bootstrap, which the pods prefer to their usual one.
2. A Job waits until the cluster grants a lock.
3. The last hook deletes the ConfigMap.

If the installation fails, the ConfigMap remains, and the next upgrade repeats the hooks.
*/}}
{{- $name := printf "%s-bootstrap" (include "dmutex.name" .) }}
{{- if and (eq (toString .Values.bootstrap) "auto") (or .Release.IsInstall (lookup "v1" "ConfigMap" .Release.Namespace $name)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
data:
  agent.toml: | {{- include "dmutex.config" (list . true) | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 3600
  backoffLimit: 20
  ttlSecondsAfterFinished: 3600
  template:
    spec:
      {{- include "dmutex.podSettings" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: wait
          {{- include "dmutex.containerSettings" . | nindent 10 }}
          args: [lock, dmutex/bootstrap, --wait=1h, --, dmutex, --version]
          env: {{- include "dmutex.callerEnv" . | nindent 12 }}
          volumeMounts:
            - {name: tokens, mountPath: /etc/dmutex/api, readOnly: true}
            - {name: ca, mountPath: /etc/dmutex/keys, readOnly: true}
      volumes:
        - name: tokens
          secret: {secretName: {{ include "dmutex.tokensSecret" . }}, defaultMode: 0440}
        - name: ca
          secret: {secretName: {{ include "dmutex.caSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
---
# This hook replaces the ConfigMap with an empty one, which Helm then deletes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
