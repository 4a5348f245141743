{{- $name := include "starling.name" . }}
{{- $monitoring := .Values.monitoring }}
{{- /* The alert rules need one job for each cluster, whose name begins with `starling`. */}}
{{- $job := printf "starling/%s/%s" .Release.Namespace .Release.Name }}
{{- if $monitoring.serviceMonitor }}
{{- $endpoint := dict "port" "http" "interval" "15s" "relabelings" (list (dict "targetLabel" "job" "replacement" $job)) }}
{{- if .Values.tls.enabled }}
{{- $ca := dict "configMap" (dict "name" (.Values.tls.existing.ca | default (print $name "-ca")) "key" "nodes.crt") }}
{{- if eq .Values.tls.source "cert-manager" }}
{{- $ca = dict "secret" (dict "name" (print $name "-nodes") "key" "ca.crt") }}
{{- end }}
{{- $_ := set $endpoint "scheme" "https" }}
{{- $_ := set $endpoint "tlsConfig" (dict "ca" $ca "serverName" (printf "%s.%s.svc" $name .Release.Namespace)) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # This selects the Service of the nodes, which also lists the nodes that are not ready.
  selector:
    matchLabels:
      {{- include "starling.nodeLabels" . | nindent 6 }}
  endpoints:
    {{- list (mergeOverwrite $endpoint $monitoring.endpoint) | toYaml | nindent 4 }}
{{- end }}
{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/prometheus-alerts.yml" | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
  annotations:
    # Flux would replace the dashboard's variables.
    kustomize.toolkit.fluxcd.io/substitute: disabled
data:
  starling.json: {{ .Files.Get "files/grafana-dashboard.json" | toJson }}
{{- end }}
