{{- /*
Three jobs make the ring follow `replicas`. Each runs `starling cluster apply`.

1. Before an upgrade, `shrink` lets surplus nodes hand off their data. Helm stops their pods only afterwards.
2. `ring` creates the cluster, or lets new nodes join. It is not a hook, because Helm runs post-install hooks only after all
   pods are ready, and a pod is ready only when it is a member.
3. `wait` ends when all data has moved. Helm then sets the mark (`mark.yaml`).

`ring` may create a cluster only if the release has never had one (`_history.tpl`), and only while there is no mark.
*/}}
{{- define "starling.retries" -}}
backoffLimit: {{ . }}
# Exit code 1 means that the change was refused. The job must not retry then, because a retry could undo a later change.
podFailurePolicy:
  rules: [{ action: FailJob, onExitCodes: { operator: In, values: [1] } }]
{{- end }}
{{- if not (.Values.gitops).enabled }}
{{- $history := include "starling.history" . }}
{{- $mayCreate := has $history (list "new" "unfinished") }}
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
    helm.sh/hook: {{ if not $mayCreate }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-weight: "4"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "shrink" "restartPolicy" "Never" "isPreUpgrade" true "script" $shrink) | nindent 4 }}
---
{{- $create := include "starling.initFlags" . }}
{{- $script := $mayCreate | ternary (printf `[ -n "$IS_INITIALISED" ] || set -- %s; %s "$@"` $create $apply) $apply }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list . "-ring") | nindent 2 }}
  {{- if $mayCreate }}
  annotations: { helm.sh/resource-policy: keep }
  {{- end }}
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

The empty `shrink` runs only on uninstall, because in an upgrade it would delete a failed `shrink` and its log. A `ring` that may
create the cluster must survive an uninstall, so it is deleted after the mark is set.
*/}}
{{- $ringEnds := $mayCreate | ternary "post-install,post-upgrade,post-rollback" "pre-delete" }}
{{- $hooks := dict "shrink" "pre-delete" "wait" "pre-upgrade,pre-rollback,pre-delete" }}
{{- range $job, $events := print "pre-install,pre-upgrade,pre-rollback," $ringEnds | set $hooks "ring" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list $ (print "-" $job)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "3"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  completions: 0
  template:
    {{- include "starling.cliPod" (dict "root" $ "component" $job "restartPolicy" "Never" "script" "true") | nindent 4 }}
{{- end }}
{{- /*
A rolling update waits for each pod to be ready, and no pod is ready without a cluster. So corrected values would reach only one
pod of an unfinished install. This hook deletes the StatefulSet in the same way as the jobs. The volumes stay.
*/}}
{{- if eq $history "unfinished" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "4"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  replicas: 0
  serviceName: {{ $name }}-nodes
  selector:
    matchLabels:
      {{- include "starling.labels" . | nindent 6 }}
      app.kubernetes.io/component: empty
  template:
    {{- include "starling.cliPod" (dict "root" . "component" "empty" "restartPolicy" "Always" "script" "true") | nindent 4 }}
{{- end }}
{{- end }}
