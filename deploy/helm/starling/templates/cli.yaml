{{- if .Values.cli.enabled }}
{{- $idle := "exec sleep infinity" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "starling.metadata" (list . "-cli") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "starling.labels" . | nindent 6 }}
      app.kubernetes.io/component: cli
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "cli" "restartPolicy" "Always" "isBackup" true "script" $idle) | nindent 4 }}
{{- end }}
