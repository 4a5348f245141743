{{- /*
In the GitOps mode, one Deployment replaces all jobs and hooks. Its pod makes the ring match the values, becomes ready, and then
links the other regions. Unlike a job, a Deployment can be changed, so no outdated pod keeps acting where nothing is pruned.

The pod never creates a cluster. Any value that allowed it could stay in git, or come back with a revert, and would then turn
lost volumes into an empty cluster. The pod only writes the script /tmp/bootstrap, which an operator runs once.
*/}}
{{- define "starling.reconcile" -}}
{{- $apply := print "starling cluster apply " (include "starling.members" .) -}}
echo 'exec {{ $apply }} {{ include "starling.initFlags" . }}' >/tmp/bootstrap
rm -f /tmp/ready
until {{ $apply }} --timeout 24h; do
  echo 'The ring does not match the values yet. To bootstrap a new release, or to shrink, see docs/guide/gitops.md.'
  sleep 10
done
touch /tmp/ready
{{- /* Each link is repeated as a whole, and by itself, because its region may be down. */}}
for link; do
  until sh -ec "retry() { \"\$@\"; }; $link"; do sleep 30; done &
done
wait
exec sleep infinity
{{- end }}

{{- if (.Values.gitops).enabled }}
{{- if gt (int .Values.gitops.members) (int .Values.replicas) }}
{{- fail "gitops.members must not exceed replicas" }}
{{- end }}
{{- $links := list }}
{{- range $region, $_ := (.Values.regions).links }}
{{- $links = include "starling.linkScript" (list $ $region) | append $links }}
{{- end }}
{{- $pod := dict "root" . "component" "ring" "restartPolicy" "Always" "readyFile" "/tmp/ready" "args" $links }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "starling.metadata" (list . "-ring") | nindent 2 }}
spec:
  # Two pods with different lists of members would undo each other's changes.
  strategy: { type: Recreate }
  # Moving data can take hours.
  progressDeadlineSeconds: 86400
  selector:
    matchLabels:
      {{- include "starling.labels" . | nindent 6 }}
      app.kubernetes.io/component: ring
  template:
    {{- include "starling.cliPod" (include "starling.reconcile" . | set $pod "script") | nindent 4 }}
{{- else if (.Values.gitops).members }}
{{- fail "gitops.members needs gitops.enabled: with Helm's hooks, only lower replicas" }}
{{- end }}
