{{- if .Values.prometheusRule.enabled }}
{{- $groups := (.Files.Get "alerts.yml" | fromYaml).groups }}
{{- /* Each release installs its own rules, so every series in them is limited to this release. */}}
{{- $release := printf "{namespace=%q, job=%q}" .Release.Namespace (include "dmutex.name" .) }}
{{- range $groups }}
{{- range .rules }}
{{- $expr := regexReplaceAll "\\b(dmutex[_:][\\w:]+|up|ALERTS)\\b" .expr (print "${1}" $release) }}
{{- $_ := set . "expr" (replace "}{" ", " $expr) }}
{{- end }}
{{- end }}
{{- $locks := list }}
{{- range uniq .Values.prometheusRule.locks }}
{{- $locks = append $locks (dict "record" "dmutex:required_lock" "expr" (print "up" $release) "labels" (dict "lock" .)) }}
{{- end }}
{{- if $locks }}
{{- $groups = append $groups (dict "name" "dmutex-locks" "rules" $locks) }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "dmutex.name" . }}
  labels:
    {{- include "dmutex.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
