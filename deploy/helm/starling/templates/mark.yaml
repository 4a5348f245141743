{{- /*
The mark is the ConfigMap `-initialised`. It records that this release has had a cluster. It must survive `helm uninstall`, so it
is a hook: Helm does not delete hooks on uninstall.

Helm sets the mark only when an install succeeds, but an install that times out may have created a cluster too. So a second
ConfigMap, `-installing`, exists from the start of the first install until the mark is set. During that time, the status of the job
`-ring` tells whether a cluster was created, so that job survives an uninstall too.
*/}}
{{- if not (.Values.gitops).enabled }}
{{- $name := include "starling.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $mark := lookup "v1" "ConfigMap" $namespace (print $name "-initialised") }}
{{- $history := include "starling.history" . }}
{{- if and .Release.IsInstall (eq $history "unknown") }}
{{- $kubectl := print "kubectl -n " $namespace }}
{{- fail (printf `the last install of this release has not finished, and its job has failed or is gone. Run one of these commands, and install again.
If the release has never stored data:  %s delete configmap %s-installing
If it has stored data:                 %s create configmap %s-initialised --from-literal initialised=yes` $kubectl $name $kubectl $name) }}
{{- end }}
{{- /*
An existing mark is not rendered again: Helm would delete it first, and a failure at that moment would lose it. A mark without
labels comes from the `kubectl` command above, and is replaced so that it gets the release's labels.
*/}}
{{- if not (dig "metadata" "labels" dict $mark) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-installing") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-initialised") | nindent 2 }}
  annotations:
    {{- /* If only the old job tells of the cluster, the mark must exist before that job is deleted. */}}
    helm.sh/hook: {{ eq $history "created" | ternary "pre-install,pre-upgrade" "post-install,post-upgrade" }}
    helm.sh/hook-weight: "1"
data:
  initialised: This release has had a cluster. Delete this ConfigMap only to let an install create a new, empty cluster.
{{- end }}
---
# Removes `-installing` once the mark is set: Helm replaces that ConfigMap with this hook, and then deletes the hook.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "starling.metadata" (list . "-installing") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
