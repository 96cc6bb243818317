{{- /* Each token has a Secret of its own for its callers. A token changes only with its role or prefix. */}}
{{- if not .Values.api.existingSecret }}
{{- $all := list }}
{{- $tokens := merge (dict "admin" (dict "role" "admin") "read" (dict "role" "read")) (.Values.api.tokens | default dict) }}
{{- /* The admin token comes first, because commands inside a pod use the first token. */}}
{{- range $entry := prepend (keys $tokens | sortAlpha) "admin" | uniq }}
{{- $name := printf "%s-token-%s" (include "dmutex.name" $) $entry }}
{{- $scope := printf "%s:%s" (get $tokens $entry).role ((get $tokens $entry).prefix | default "*") }}
{{- $token := lookup "v1" "Secret" $.Release.Namespace $name | dig "data" "token" "" | b64dec }}
{{- if ne $scope (regexReplaceAll ":[^:]*$" $token "") }}
{{- $token = printf "%s:%s" $scope (randAlphaNum 43) }}
{{- end }}
{{- $all = append $all $token }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "dmutex.labels" $ | nindent 4 }}
data:
  token: {{ b64enc $token }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "dmutex.tokensSecret" . }}
  labels: {{- include "dmutex.labels" . | nindent 4 }}
data:
  tokens: {{ join "\n" $all | b64enc }}
{{- end }}
