{{- $name := include "dmutex.name" . }}
{{- $host := include "dmutex.host" . }}
{{- $identity := include "dmutex.identity" . }}
{{- if .Values.tls.issuerRef }}
{{- /* The members get their certificates from the CSI driver. Sidecars share this one. */}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-client
  labels: {{- include "dmutex.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-client
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  uris: [{{ printf "%s/client" $identity | quote }}]
  usages: [digital signature, client auth]
{{- else if not .Values.tls.existingSecret }}
{{- /*
Helm cannot write a URI into a certificate, so the identities are common names. Agents accept that only
from a CA that is named after the cluster. See docs/KEYS.md.

Each upgrade keeps the certificates that exist, unless tls.serial has changed.
*/}}
{{- $serial := int .Values.tls.serial | toString }}
{{- $saved := lookup "v1" "Secret" .Release.Namespace (printf "%s-ca" $name) }}
{{- $members := lookup "v1" "Secret" .Release.Namespace (printf "%s-members" $name) | dig "data" dict }}
{{- $client := lookup "v1" "Secret" .Release.Namespace (printf "%s-client" $name) | dig "data" dict }}
{{- $ca := dict }}
{{- if $saved }}
{{- $ca = buildCustomCert (get $saved.data "tls.crt") (get $saved.data "tls.key") }}
{{- if ne $identity (dig "metadata" "annotations" "dmutex/identity" $identity $saved) }}
{{- fail "tls.cluster cannot change, because the CA is named after it: restore the previous value" }}
{{- end }}
{{- else if $members }}
{{- fail (printf "the Secret %s-ca is missing, and the running pods would not trust a new CA: restore the Secret, or replace the CA as docs/KUBERNETES-OPERATING.md describes" $name) }}
{{- else }}
{{- $ca = genCAWithKey $identity 7300 (genPrivateKey "ecdsa") }}
{{- end }}
{{- if ne $serial (dig "metadata" "annotations" "dmutex/serial" "" $saved) }}
{{- $members = dict }}
{{- $client = dict }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-ca # No pod mounts this Secret.
  labels: {{- include "dmutex.labels" . | nindent 4 }}
  annotations:
    dmutex/identity: {{ quote $identity }}
    dmutex/serial: {{ quote $serial }}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-members
  labels: {{- include "dmutex.labels" . | nindent 4 }}
data:
  ca.crt: {{ b64enc $ca.Cert }}
  {{- range until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" $name . }}
  {{- $crt := get $members (printf "%s.crt" $pod) }}
  {{- $key := get $members (printf "%s.key" $pod) }}
  {{- if not $crt }}
  {{- $hosts := list $host (printf "%s.%s" $pod $host) $name (printf "%s.%s" $name $.Release.Namespace) }}
  {{- $new := genSignedCertWithKey (printf "%s/member/%s" $identity $pod) nil $hosts 1825 $ca (genPrivateKey "ecdsa") }}
  {{- $crt = b64enc $new.Cert }}
  {{- $key = b64enc $new.Key }}
  {{- end }}
  {{ $pod }}.crt: {{ $crt }}
  {{ $pod }}.key: {{ $key }}
  {{- end }}
---
{{- if not $client }}
{{- $new := genSignedCertWithKey (printf "%s/client" $identity) nil nil 1825 $ca (genPrivateKey "ecdsa") }}
{{- $client = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-client
  labels: {{- include "dmutex.labels" . | nindent 4 }}
type: kubernetes.io/tls
data:
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ get $client "tls.crt" }}
  tls.key: {{ get $client "tls.key" }}
{{- end }}
