{{- $backup := .Values.backup }}
{{- if $backup.target }}
{{- $pod := dict "root" . "isBackup" true "args" (concat (list $backup.keep $backup.target) $backup.flags) }}
{{- $create := $backup.continuous | ternary "" `starling backup create "$@"; ` }}
{{- $script := printf `keep=$1; shift; %sexec starling backup prune "$1" --keep "$keep"` $create }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "starling.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        {{- /* A restart in the same pod finds the checkpoint, and continues. */}}
        {{- include "starling.cliPod" (merge (dict "component" "backup" "restartPolicy" "OnFailure" "script" $script) $pod) | nindent 8 }}
{{- if $backup.continuous }}
{{- $script := `shift; exec starling backup create --follow "$@"` }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "starling.metadata" (list . "-backup") | nindent 2 }}
spec:
  # Two backups at once would store the same changes twice.
  strategy: { type: Recreate }
  selector:
    matchLabels:
      {{- include "starling.labels" . | nindent 6 }}
      app.kubernetes.io/component: follow
  template:
    {{- include "starling.cliPod" (merge (dict "component" "follow" "restartPolicy" "Always" "script" $script) $pod) | nindent 4 }}
{{- end }}
{{- else if $backup.continuous }}
{{- fail "backup.continuous needs backup.target" }}
{{- end }}
