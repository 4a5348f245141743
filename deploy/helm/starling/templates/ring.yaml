{{- /*
Three jobs make the ring follow `replicas`. Each runs `starling cluster apply`.

1. Before an upgrade, `shrink` lets surplus nodes hand off their data. Helm stops their pods only afterwards.
2. `ring` creates the cluster, or lets new nodes join. It is not a hook, because Helm runs post-install hooks only after all
   pods are ready, and a pod is ready only when it is a member.
3. `wait` ends when all data has moved. Helm then sets the mark.

`ring` may create a cluster only in an install, and only while there is no mark.
*/}}
{{- define "starling.retries" -}}
backoffLimit: {{ . }}
# Exit code 1 is a refusal. A repetition could undo a later change of the ring.
podFailurePolicy:
  rules: [{ action: FailJob, onExitCodes: { operator: In, values: [1] } }]
{{- end }}
{{- $name := include "starling.name" . }}
{{- $apply := printf "starling cluster apply %s --timeout 24h" (include "starling.members" .) }}

{{- /*
An upgrade has to be able to repair a cluster that cannot be asked (exit codes 2, 5 and 7). It may then go on if DNS works, and
knows no surplus pod.
*/}}
{{- $surplus := printf "%s-%d.%s" $name (int .Values.replicas) (include "starling.domain" .) }}
{{- $shrink := printf `%s --only-leave --within 1m || case $? in
2|5|7) getent hosts kubernetes.default && ! getent hosts %s ;;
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
{{- $pod := include "starling.cliPod" (dict "root" . "component" "ring" "restartPolicy" "Never" "script" $script) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A job cannot be changed, so each revision has its own. */}}
  {{- include "starling.metadata" (list . (print .Release.Revision $pod | sha256sum | trunc 6 | print "-ring-")) | nindent 2 }}
spec:
  {{- include "starling.retries" 6 | nindent 2 }}
  template:
    {{- $pod | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list . "-wait") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # Without `--wait`, the first attempts may come before `ring` has created the cluster.
  {{- include "starling.retries" 3 | nindent 2 }}
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "wait" "restartPolicy" "Never" "script" $apply) | nindent 4 }}
---
# The mark. `helm uninstall` deletes no hooks.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-initialised") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
data:
  initialised: This release has had a cluster. Delete this ConfigMap only to let an install create a new, empty cluster.
