{{- /* Two CAs of the release's own, because a node accepts every certificate of the nodes' CA as a node. */}}
{{- if and .Values.tls.enabled (eq .Values.tls.source "cert-manager") }}
{{- $name := include "starling.name" . }}
{{- $labels := include "starling.labels" . | fromYaml | toJson }}
{{- $duration := printf "%dh" (int .Values.tls.validDays | default 365 | mul 24) }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "starling.metadata" (list . "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
{{- range list "-nodes-ca" "-clients-ca" }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "starling.metadata" (list $ .) | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }}{{ . }}
  secretName: {{ $name }}{{ . }}
  secretTemplate: { labels: {{ $labels }} }
  duration: 87600h
  # A renewal keeps the key that nodes and clients trust.
  privateKey: { algorithm: ECDSA, rotationPolicy: Never }
  issuerRef: { name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "starling.metadata" (list $ .) | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}{{ . }} }
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "starling.metadata" (list . "-nodes") | nindent 2 }}
spec:
  secretName: {{ $name }}-nodes
  secretTemplate: { labels: {{ $labels }} }
  duration: {{ $duration }}
  uris: ["starling:node:*"]
  dnsNames: {{ printf "*.%s,%s,localhost" (include "starling.domain" .) (include "starling.hosts" .) | splitList "," | toJson }}
  ipAddresses: [127.0.0.1]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA }
  issuerRef: { name: {{ $name }}-nodes-ca }
{{- $users := dict "-root" "root" }}
{{- range $region, $_ := (.Values.regions).links }}
{{- $_ := set $users (print "-for-" $region) (print "region-" $region) }}
{{- end }}
{{- range $suffix, $user := $users }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "starling.metadata" (list $ $suffix) | nindent 2 }}
spec:
  secretName: {{ $name }}{{ $suffix }}
  secretTemplate: { labels: {{ $labels }} }
  duration: {{ $duration }}
  commonName: {{ $user }}
  usages: [digital signature, client auth]
  privateKey: { algorithm: ECDSA }
  issuerRef: { name: {{ $name }}-clients-ca }
{{- end }}
{{- end }}
