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
http{{ if .Values.api.tls }}s{{ end }}://{{ include "dmutex.host" . }}:7980
{{- end }}

{{/* The beginning of each identity in a certificate from cert-manager. */}}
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

{{/* The Secret with the members' secret. */}}
{{- define "dmutex.membersSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-members" (include "dmutex.name" .)) }}
{{- end }}

{{/* The Secret with the certificate of the API, and with the ca.crt that verifies it. */}}
{{- define "dmutex.apiSecret" -}}
{{ .Values.api.existingCertificate | default (printf "%s-api" (include "dmutex.name" .)) }}
{{- end }}

{{/* Refuses to continue without a Secret that the members use. The argument is [context, name of the Secret]. */}}
{{- define "dmutex.refuseIfMounted" -}}
{{- $ := index . 0 }}
{{- $secret := index . 1 }}
{{- range lookup "apps/v1" "StatefulSet" $.Release.Namespace (include "dmutex.name" $) | dig "spec" "template" "spec" "volumes" list }}
{{- if eq $secret (dig "secret" "secretName" "" .) }}
{{- fail (printf "the Secret %s is missing or empty, but the running pods rely on it: restore it, or start over as docs/operating/KUBERNETES-OPERATING.md#credentials describes" $secret) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The time from which no cluster is founded, in RFC 3339 format. Only an installation chooses one by itself. An
upgrade that finds none in the ConfigMap takes a time in the past.
*/}}
{{- define "dmutex.initBefore" -}}
{{- $saved := lookup "v1" "ConfigMap" .Release.Namespace (include "dmutex.name" .) | dig "metadata" "annotations" "dmutex/init-before" "" }}
{{- $inAnHour := dateInZone "2006-01-02T15:04:00Z" (now | dateModify "1h") "UTC" }}
{{- $date := coalesce .Values.initBefore $saved (ternary $inAnHour "1970-01-01" .Release.IsInstall) -}}
{{ $date }}{{ if not (contains "T" $date) }}T00:00:00Z{{ end }}
{{- end }}

{{/* This is not empty while that time is in the future. */}}
{{- define "dmutex.mayInit" -}}
{{ if now.Before (include "dmutex.initBefore" . | mustToDate "2006-01-02T15:04:05Z07:00") }}true{{ end }}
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

{{/* The configuration file that members and sidecars share. */}}
{{- define "dmutex.config" -}}
{{- $peers := list }}
{{- range until (include "dmutex.voters" . | int) }}
{{- $pod := printf "%s-%d" (include "dmutex.name" $) . }}
{{- $peers = append $peers (printf "%s=%s.%s" $pod $pod (include "dmutex.host" $)) }}
{{- end -}}
auto-reload = true
peers = {{ toJson $peers }}
{{- range $key, $value := .Values.settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}

{{/* The part of a pod's specification that the members and the Jobs share. */}}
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

{{/* The part of a container that the members and the Jobs share. */}}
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
- {name: DMUTEX_API_CA_FILE, value: /etc/dmutex/tls/ca.crt}
{{- end }}
{{- end }}

{{/* The pod of a Job that calls the API. The argument is [context, name of the API token, arguments of dmutex]. */}}
{{- define "dmutex.jobPod" -}}
{{- $ := index . 0 }}
{{- $token := index . 1 }}
{{- $args := index . 2 }}
{{- include "dmutex.podSettings" $ }}
restartPolicy: Never
containers:
  - name: {{ first $args }}
    {{- include "dmutex.containerSettings" $ | nindent 4 }}
    args: {{ toJson $args }}
    env: {{- include "dmutex.callerEnv" $ | nindent 6 }}
    volumeMounts:
      - {name: tokens, mountPath: /etc/dmutex/api, readOnly: true}
      {{- if $.Values.api.tls }}
      - {name: tls, mountPath: /etc/dmutex/tls, readOnly: true}
      {{- end }}
volumes:
  - name: tokens
    {{- with $.Values.api.existingSecret }}
    secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- else }}
    secret: {secretName: {{ include "dmutex.name" $ }}-token-{{ $token }}, items: [{key: token, path: tokens}], defaultMode: 0440}
    {{- end }}
  {{- if $.Values.api.tls }}
  - name: tls
    secret: {secretName: {{ include "dmutex.apiSecret" $ }}, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
{{- end }}
