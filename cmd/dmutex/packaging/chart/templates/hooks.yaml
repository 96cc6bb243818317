{{- /*
Two operations need a configuration that applies only until the cluster has reached a certain state:

- bootstrap: Pods with empty volumes found a new cluster only while they have this setting. It must then
  disappear, or the loss of all volumes would silently found a second cluster. So it is not part of the
  release, where a rollback could restore it. If the installation fails, the next upgrade continues it.
- shrink: The members must remove the surplus voters before Kubernetes stops their pods.

Each operation has three hooks. The first creates a ConfigMap that the pods prefer to their usual one. The
second is a Job that waits for the voters. The third deletes the ConfigMap.
*/}}
{{- $name := include "dmutex.name" . }}
{{- $unfinished := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-bootstrap" $name) | dig "data" nil }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- $operation := "" }}
{{- $wait := "" }}
{{- if and (eq (toString .Values.bootstrap) "auto") (or .Release.IsInstall $unfinished) }}
{{- if and (lt (int .Values.replicas) $running) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0) }}
{{- fail (printf "the installation is unfinished, but its members already vote: upgrade with replicas=%d first, and then scale down" $running) }}
{{- end }}
{{- $operation = "bootstrap" }}
{{- $wait = "post-install,post-upgrade" }}
{{- else if lt (int .Values.replicas) $running }}
{{- $operation = "shrink" }}
{{- $wait = "pre-upgrade" }}
{{- end }}

{{- if $operation }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ $operation }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "1"
data:
  agent.toml: | {{- include "dmutex.config" (list . (eq $operation "bootstrap")) | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $operation }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $wait }}
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 3600
  template:
    spec:
      {{- include "dmutex.podSettings" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: wait
          {{- include "dmutex.containerSettings" . | nindent 10 }}
          args:
            - members
            {{- range until (include "dmutex.voters" . | int) }}
            - --wait-for={{ $name }}-{{ . }}
            {{- end }}
          env: {{- include "dmutex.callerEnv" . | nindent 12 }}
          volumeMounts:
            - {name: tokens, mountPath: /etc/dmutex/api, readOnly: true}
            - {name: ca, mountPath: /etc/dmutex/keys, readOnly: true}
      volumes:
        - name: tokens
          {{- with .Values.api.existingSecret }}
          secret: {secretName: {{ . }}, defaultMode: 0440}
          {{- else }}
          secret: {secretName: {{ $name }}-token-read, items: [{key: token, path: tokens}], defaultMode: 0440}
          {{- end }}
        - name: ca
          secret: {secretName: {{ include "dmutex.caSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}

{{- range $operation, $events := dict "bootstrap" "post-install,post-upgrade,post-delete" "shrink" "post-upgrade,post-rollback,post-delete" }}
---
# This hook replaces the ConfigMap with an empty one, which Helm then deletes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ $operation }}
  labels: {{- include "dmutex.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "3"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
