{{- /*
This Job founds the cluster. It is not a hook, because "helm install --wait" runs hooks only when the pods are
ready. Its date makes it harmless when a rollback or a sync creates it again.
*/}}
{{- if include "dmutex.mayInit" . }}
{{- $args := list "init" (printf "--before=%s" (include "dmutex.initBefore" .)) "--wait=1h" }}
{{- $pod := include "dmutex.jobPod" (list . "admin" $args) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* The pod of a Job cannot change, so another pod needs another name. */}}
  name: {{ include "dmutex.name" . }}-init-{{ sha256sum $pod | trunc 5 }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    # Argo CD stays in sync when the date passes, and the chart no longer has this Job.
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  template:
    spec: {{- $pod | nindent 6 }}
{{- end }}
