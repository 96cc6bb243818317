{{- /*
In a scale-down, the members must remove the surplus voters before Kubernetes stops their pods. That takes three
hooks. The first creates a ConfigMap that the pods prefer to their usual one. The second is a Job that waits for
the voters. The third deletes the ConfigMap.

The hooks need a running member. An upgrade omits them if it repairs an installation whose pods cannot start.
*/}}
{{- $name := include "dmutex.name" . }}
{{- $previous := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- $phases := list }}
{{- range until $previous }}
{{- $phases = lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) | dig "status" "phase" "" | append $phases }}
{{- end }}
{{- $repairs := and (include "dmutex.mayInit" .) (not (has "Running" $phases)) }}
{{- if and (lt (int .Values.replicas) $previous) (not $repairs) }}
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
