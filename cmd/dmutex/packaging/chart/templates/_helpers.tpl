{{/* The name of the StatefulSet and of the Service. The names of all other objects begin with it. */}}
{{- define "dmutex.name" -}}
{{ .Release.Name }}{{ if not (contains "dmutex" .Release.Name) }}-dmutex{{ end }}
{{- end }}

{{/* The DNS name of the Service, which resolves to all members. */}}
{{- define "dmutex.host" -}}
{{ include "dmutex.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The address of the API, as callers pass it in DMUTEX_API. */}}
{{- define "dmutex.api" -}}
{{ if .Values.api.tls }}https://{{ end }}{{ include "dmutex.host" . }}:7980
{{- end }}

{{/* The beginning of each identity in a certificate. */}}
{{- define "dmutex.identity" -}}
dmutex://{{ .Values.tls.cluster | default (printf "%s.%s" (include "dmutex.name" .) .Release.Namespace) }}
{{- end }}

{{- define "dmutex.voters" -}}
{{ .Values.voters | default .Values.replicas | int }}
{{- end }}

{{/* The lease TTL in whole seconds. Helm parses a duration only to add it to a date. */}}
{{- define "dmutex.ttlSeconds" -}}
{{ toDate "2006Z07" "1970Z" | mustDateModify (.Values.settings.ttl | default "15s") | unixEpoch }}
{{- end }}

{{/* Helm reads a tag of digits as a floating-point number, which it would print with an exponent. */}}
{{- define "dmutex.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{ .Values.image.repository }}:{{ if kindIs "float64" $tag }}{{ int64 $tag }}{{ else }}{{ $tag }}{{ end }}
{{- end }}

{{/* The Secret with all tokens that the members accept. */}}
{{- define "dmutex.tokensSecret" -}}
{{ .Values.api.existingSecret | default (printf "%s-tokens" (include "dmutex.name" .)) }}
{{- end }}

{{/* A Secret whose ca.crt verifies the API. */}}
{{- define "dmutex.caSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-client" (include "dmutex.name" .)) }}
{{- end }}

{{- define "dmutex.selector" -}}
app.kubernetes.io/name: dmutex
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "dmutex.labels" -}}
{{ include "dmutex.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The configuration file that members and sidecars share. The argument is [context, bootstrap]. */}}
{{- define "dmutex.config" -}}
{{- $ := first . }}
{{- $names := list }}
{{- $peers := list }}
{{- range until (include "dmutex.voters" $ | int) }}
{{- $pod := printf "%s-%d" (include "dmutex.name" $) . }}
{{- $names = append $names $pod }}
{{- $peers = append $peers (printf "%s=%s.%s" $pod $pod (include "dmutex.host" $)) }}
{{- end -}}
auto-reload = true
peers = {{ toJson $peers }}
{{- if last . }}
bootstrap = {{ toJson $names }}
{{- end }}
{{- range $key, $value := $.Values.settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}

{{/* The part of a pod's specification that the members and the Jobs of hooks.yaml share. */}}
{{- define "dmutex.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false # The agent would mistake the variables of a Service named dmutex for settings.
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The part of a container that the members and the Jobs of hooks.yaml share. */}}
{{- define "dmutex.containerSettings" -}}
image: {{ include "dmutex.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which the commands of dmutex reach the API. */}}
{{- define "dmutex.callerEnv" -}}
- {name: DMUTEX_API, value: {{ include "dmutex.api" . | quote }}}
- {name: DMUTEX_API_TOKEN_FILE, value: /etc/dmutex/api/tokens}
{{- if .Values.api.tls }}
- {name: DMUTEX_API_CA_FILE, value: /etc/dmutex/keys/ca.crt}
{{- end }}
{{- end }}
