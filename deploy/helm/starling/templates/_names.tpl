{{/* The name of the release's objects. It is short enough for the suffixes of pods and jobs. */}}
{{- define "starling.name" -}}
{{- $name := contains "starling" .Release.Name | ternary .Release.Name (print .Release.Name "-starling") -}}
{{- if or (gt (len $name) 40) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) -}}
{{- fail (printf "%s cannot name the nodes: use up to 40 letters, digits and dashes, and begin with a letter" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The domain of the nodes' host names. */}}
{{- define "starling.domain" -}}
{{ include "starling.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The host names of the Service, separated by commas. */}}
{{- define "starling.hosts" -}}
{{- $short := print (include "starling.name" .) "." .Release.Namespace -}}
{{ include "starling.name" . }},{{ $short }},{{ $short }}.svc,{{ $short }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The names of the ring's members, separated by commas. */}}
{{- define "starling.members" -}}
{{- range $number := until ((.Values.gitops).members | default .Values.replicas | int) }}
{{- if $number }},{{ end }}{{ include "starling.name" $ }}-{{ $number }}{{ end }}
{{- end }}

{{/* The addresses of the first three nodes. A list of all nodes would restart the pods whenever `replicas` changes. */}}
{{- define "starling.seeds" -}}
{{- range $number := until (int (min 3 .Values.replicas)) }}
{{- if $number }},{{ end }}{{ include "starling.name" $ }}-{{ $number }}.{{ include "starling.domain" $ }}:7401
{{- end }}
{{- end }}

{{- define "starling.labels" -}}
app.kubernetes.io/name: starling
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "starling.nodeLabels" -}}
{{ include "starling.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The name and the labels of an object. Takes the root context, and the suffix of the name. */}}
{{- define "starling.metadata" -}}
{{- $root := first . -}}
name: {{ include "starling.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "starling.labels" $root | nindent 2 }}
{{- end }}
