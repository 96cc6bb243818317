{{- /*
In a scale-down, the members must remove the surplus voters before Kubernetes stops their pods. That takes three
hooks. The first creates a ConfigMap that the pods prefer to their usual one. The second is a Job that waits for
the voters. The third deletes the ConfigMap.

The hooks would block an upgrade that repairs an installation whose pods cannot start, so it has none.
*/}}
{{- $name := include "dmutex.name" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $unfinished := and (include "dmutex.mayInit" .) (not (dig "status" "readyReplicas" 0 $running)) }}
{{- if and (lt (int .Values.replicas) (dig "spec" "replicas" 0 $running | int)) (not $unfinished) }}
{{- $args := list "members" }}
{{- range until (include "dmutex.voters" . | int) }}
{{- $args = append $args (printf "--wait-for=%s-%d" $name .) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-shrink
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "1"
data:
  agent.toml: | {{- include "dmutex.config" . | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 3600
  template:
    spec: {{- include "dmutex.jobPod" (list . "read" $args) | nindent 6 }}
{{- end }}
---
# This hook replaces the ConfigMap with an empty one, which Helm then deletes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-shrink
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback,post-delete
    helm.sh/hook-weight: "3"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
