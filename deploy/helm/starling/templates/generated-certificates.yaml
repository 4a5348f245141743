{{- /*
Certificates that Helm generates. An upgrade or a new install finds the earlier ones with `lookup`, and adds only what is
missing. Each node has its own certificate, because Helm cannot write the URI that a shared certificate needs.
*/}}
{{- if and .Values.tls.enabled (eq .Values.tls.source "generated") }}
{{- $name := include "starling.name" . }}
{{- $days := int .Values.tls.validDays | default 3650 }}
{{- $generation := .Values.tls.generation | int | toString | b64enc }}
{{- $stored := dict }}
{{- /* The user of each secret that holds a client certificate. */}}
{{- $users := dict "root" "root" }}
{{- range $region, $_ := (.Values.regions).links }}
{{- $_ := set $users (print "for-" $region) (print "region-" $region) }}
{{- end }}
{{- range keys $users | concat (list "ca-keys" "nodes") }}
{{- $_ := lookup "v1" "Secret" $.Release.Namespace (print $name "-" .) | dig "data" dict | set $stored . }}
{{- end }}

{{- $keys := get $stored "ca-keys" }}
{{- /* New CAs have no generation yet, so they also get new certificates. */}}
{{- if ne (get $keys "generation") $generation }}
{{- $_ := set $keys "generation" $generation }}
{{- $_ := set $stored "nodes" dict }}
{{- range keys $users }}
{{- $_ := set $stored . dict }}
{{- end }}
{{- end }}
{{- $authorities := dict }}
{{- range list "nodes" "clients" }}
{{- if not (hasKey $keys (print . ".crt")) }}
{{- $new := genCA (print $name " " .) 3650 }}
{{- $_ := set $keys (print . ".crt") (b64enc $new.Cert) }}
{{- $_ := set $keys (print . ".key") (b64enc $new.Key) }}
{{- end }}
{{- $_ := buildCustomCert (get $keys (print . ".crt")) (get $keys (print . ".key")) | set $authorities . }}
{{- end }}

{{- range $node := include "starling.members" . | splitList "," }}
{{- if not (hasKey $stored.nodes (print "node-" $node ".crt")) }}
{{- $hosts := printf "%s.%s,%s,localhost" $node (include "starling.domain" $) (include "starling.hosts" $) | splitList "," }}
{{- $new := genSignedCert $node (list "127.0.0.1") (concat $hosts) $days $authorities.nodes }}
{{- $_ := set $stored.nodes (print "node-" $node ".crt") (b64enc $new.Cert) }}
{{- $_ := set $stored.nodes (print "node-" $node ".key") (b64enc $new.Key) }}
{{- end }}
{{- end }}
{{- range $suffix, $user := $users }}
{{- if not (get $stored $suffix) }}
{{- $new := genSignedCert $user nil nil $days $authorities.clients }}
{{- $_ := set $stored $suffix (dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key)) }}
{{- end }}
{{- end }}

{{- range $suffix, $data := $stored }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "starling.metadata" (list $ (print "-" $suffix)) | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- toYaml $data | nindent 2 }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-ca") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
data:
  nodes.crt: {{ toJson $authorities.nodes.Cert }}
  clients.crt: {{ toJson $authorities.clients.Cert }}
{{- end }}
