{{/*
Stops the rendering, and so the upgrade, if the values would open the cluster by accident, or would cut off its nodes or clients.

`tls.enabled=false` alone is not a choice: it was the default of chart 0.1, and `--reuse-values` keeps old defaults.
*/}}
{{- define "starling.checkTls" -}}
{{- $mode := get .Values.settings "tls" | toString -}}
{{- /* YAML reads an unquoted `off` as false. */}}
{{- $isOff := has $mode (list "off" "false") -}}
{{- $choices := `
To run without TLS, on a trusted network:  --set tls.enabled=false,settings.tls=off
To secure a release that runs without TLS: --set tls.enabled=true,settings.tls=prefer first, move the clients, and then --set settings.tls=require` -}}
{{- if and (not .Values.tls.enabled) (not $isOff) -}}
{{- fail (print "with tls.enabled=false, everybody who reaches the pods can read, change and delete all data. Choose one:" $choices) -}}
{{- else if and .Values.tls.enabled $isOff -}}
{{- fail (print "settings.tls=off contradicts tls.enabled=true. Choose one:" $choices) -}}
{{- end -}}

{{- $generates := and .Values.tls.enabled (eq .Values.tls.source "generated") -}}
{{- if (.Values.gitops).enabled -}}
{{- if $generates -}}
{{- fail (print "gitops.enabled needs tls.source=existing or cert-manager, because each rendering would generate new CAs. For a release without TLS, choose one, and add that tls.source to the second:" $choices) -}}
{{- end -}}
{{- else if ne (include "starling.history" .) "unfinished" -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "starling.name" .) -}}
{{- $volumes := dig "spec" "template" "spec" "volumes" list $running -}}
{{- if and .Values.tls.enabled $running (not $volumes) (ne $mode "prefer") -}}
{{- fail (print "the nodes run without TLS, and these values would require it at once. Choose one:" $choices) -}}
{{- else if and $generates (contains "nodes-shared.crt" (toJson $volumes)) -}}
{{- fail "these values would replace the certificates of the running nodes with generated ones: pass the former tls.source" -}}
{{- end -}}
{{- end -}}
{{- end }}
