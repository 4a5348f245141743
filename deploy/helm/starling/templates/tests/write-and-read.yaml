{{- /* `kubectl apply` would start this hook as an ordinary pod. */}}
{{- if not (.Values.gitops).enabled }}
{{- $script := printf `export STARLING_NODES=%s:7401
value="written by $HOSTNAME at $(date +%%s)"
starling put helm-test probe "$value" --resolve --ttl 1h
read=$(starling get helm-test probe --raw)
echo "read: $read"
[ "$read" = "$value" ]` (include "starling.name" .) }}
{{- $pod := include "starling.cliPod" (dict "root" . "component" "test" "restartPolicy" "Never" "script" $script) | fromYaml }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "starling.metadata" (list . "-test") | nindent 2 }}
    {{- with include "starling.cliPodLabels" . }}{{ nindent 4 . }}{{ end }}
  annotations:
    {{- merge (dict "helm.sh/hook" "test") (.Values.cliPodAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- toYaml $pod.spec | nindent 2 }}
{{- end }}
