{{- /*
Three jobs make the ring follow `replicas`. Each runs `starling cluster apply`.

1. Before an upgrade, `shrink` lets surplus nodes hand off their data. Helm stops their pods only afterwards.
2. `ring` creates the cluster, or lets new nodes join. It is not a hook, because Helm runs post-install hooks only after all
   pods are ready, and a pod is ready only when it is a member.
3. `wait` ends when all data has moved. Helm then sets the mark (`mark.yaml`).

`ring` may create a cluster only in an install, and only while there is no mark.
*/}}
{{- define "starling.retries" -}}
backoffLimit: {{ . }}
# Exit code 1 means that the change was refused. The job must not retry then, because a retry could undo a later change.
podFailurePolicy:
  rules: [{ action: FailJob, onExitCodes: { operator: In, values: [1] } }]
{{- end }}
{{- $name := include "starling.name" . }}
{{- $apply := printf "starling cluster apply %s --timeout 24h" (include "starling.members" .) }}

{{- /*
An upgrade must be able to fix a cluster that does not answer (exit codes 2, 5 and 7). So `shrink` lets the upgrade continue if it
would stop no node: DNS must work, and have no record for the first surplus pod.
*/}}
{{- $surplus := printf "%s-%d.%s" $name (int .Values.replicas) (include "starling.domain" .) }}
{{- $shrink := printf `%s --only-leave --within 1m || case $? in
2|5|7) getent hosts kubernetes.default && ! getent hosts %s && exit
  echo "the cluster does not answer, and surplus nodes may have data to hand off: fix the cluster or DNS before you lower replicas" >&2; exit 1 ;;
*) exit 1 ;;
esac` $apply $surplus }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list . "-shrink") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "shrink" "restartPolicy" "Never" "isPreUpgrade" true "script" $shrink) | nindent 4 }}
---
{{- $create := printf "--init --replicas %d --partitions %d" (int .Values.newCluster.replicationFactor) (int .Values.newCluster.partitions) }}
{{- $script := .Release.IsInstall | ternary (printf `[ -n "$IS_INITIALISED" ] || set -- %s; %s "$@"` $create $apply) $apply }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list . "-ring") | nindent 2 }}
spec:
  {{- include "starling.retries" 6 | nindent 2 }}
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "ring" "restartPolicy" "Never" "script" $script) | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list . "-wait") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # This job retries, because without Helm's `--wait` it may start before `ring` has created the cluster.
  {{- include "starling.retries" 3 | nindent 2 }}
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "wait" "restartPolicy" "Never" "script" $apply) | nindent 4 }}
{{- /*
Helm leaves the jobs of a failed upgrade running, and they could undo a later change of the ring. A job also cannot be changed or
run again. So the old jobs must be deleted. The empty jobs below are hooks with the same names, and Helm deletes each old job
before it creates the hook. The empty jobs start no pod.
*/}}
{{- range list "shrink" "ring" "wait" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list $ (print "-" .)) | nindent 2 }}
  annotations:
    {{- /* The empty `shrink` job runs only on uninstall. In an upgrade it would delete a failed `shrink` and its log. */}}
    helm.sh/hook: {{ if ne . "shrink" }}pre-upgrade,pre-rollback,{{ end }}pre-delete
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  completions: 0
  template:
    {{- include "starling.cliPod" (dict "root" $ "component" . "restartPolicy" "Never" "script" "true") | nindent 4 }}
{{- end }}
