{{/* The fields that all pods share. */}}
{{- define "starling.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "starling.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
{{- end }}

{{/* Shell commands that take a node's `ZONE` from the value `zones`, unless its pod has a zone label. */}}
{{- define "starling.zoneFallback" -}}
{{- $name := include "starling.name" . -}}
{{- range $pod, $zone := .Values.zones }}
{{- if not (regexMatch (printf "^%s-(0|[1-9][0-9]*)$" $name) $pod) }}
{{- fail (printf "each key of zones must name a pod of this release, such as %s-0" $name) }}
{{- end }}
{{- printf `[ "$STARLING_NAME" != %s ] || ZONE=${ZONE:-%s}; ` $pod $zone }}
{{- end }}
{{- end }}

{{/* The value `cliPodLabels`, without the labels that the chart's selectors use. */}}
{{- define "starling.cliPodLabels" -}}
{{- with omit (.Values.cliPodLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
{{- toYaml . }}
{{- end }}
{{- end }}

{{/*
A volume with the certificates, named as `starling certs` names them.
Takes `root`, `isNode` to include the keys of the nodes, and `optional` if the pod must start without the files.
*/}}
{{- define "starling.certs" -}}
{{- $tls := .root.Values.tls -}}
{{- $name := include "starling.name" .root -}}
{{- $optional := .optional | default false -}}
{{- $from := dict "ca" (print $name "-ca") "nodes" (print $name "-nodes") "root" (print $name "-root") -}}
{{- if eq $tls.source "existing" }}
{{- range $key := keys $from | sortAlpha }}
{{- $_ := get $tls.existing $key | required (printf "tls.source=existing needs tls.existing.%s" $key) | set $from $key }}
{{- end }}
{{- end -}}
name: certs
projected:
  defaultMode: 0440
  sources:
    - secret:
        name: {{ quote $from.root }}
        optional: {{ $optional }}
        items:
          - { key: tls.crt, path: client-root.crt }
          - { key: tls.key, path: client-root.key }
    {{- if eq $tls.source "cert-manager" }}
    - secret: { name: {{ quote $from.nodes }}, optional: {{ $optional }}, items: [{ key: ca.crt, path: nodes-authority.crt }] }
    - secret: { name: {{ quote $from.root }}, optional: {{ $optional }}, items: [{ key: ca.crt, path: clients-authority.crt }] }
    {{- else }}
    - configMap:
        name: {{ quote $from.ca }}
        optional: {{ $optional }}
        items:
          - { key: nodes.crt, path: nodes-authority.crt }
          - { key: clients.crt, path: clients-authority.crt }
    {{- end }}
    {{- if .isNode }}
    - secret:
        name: {{ quote $from.nodes }}
        {{- if ne $tls.source "generated" }}
        items:
          - { key: tls.crt, path: nodes-shared.crt }
          - { key: tls.key, path: nodes-shared.key }
        {{- end }}
    {{- /* A node must start before the secret of another region has been copied. */}}
    {{- range $region, $_ := (.root.Values.regions).links }}
    - secret:
        name: {{ $name }}-from-{{ $region }}
        optional: true
        items:
          - { key: nodes.crt, path: regions/{{ $region }}/nodes-authority.crt }
          - { key: tls.crt, path: regions/{{ $region }}/client-link.crt }
          - { key: tls.key, path: regions/{{ $region }}/client-link.key }
    {{- end }}
    {{- end }}
{{- end }}

{{/*
A pod that runs `script` in a shell, where `starling` is logged in as root. Takes `root`, `component`, `restartPolicy`, and
optionally `args` for the script, `isBackup` for the credentials of the backup, `readyFile` if the pod is ready only once that file
exists, and `isPreUpgrade` if the pod runs before Helm has created the release's objects.
*/}}
{{- define "starling.cliPod" -}}
{{- $values := .root.Values -}}
{{- $credentials := and .isBackup $values.backup.credentials -}}
{{- $name := include "starling.name" .root -}}
metadata:
  labels:
    {{- include "starling.labels" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
    {{- with include "starling.cliPodLabels" .root }}{{ nindent 4 . }}{{ end }}
  {{- with $values.cliPodAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "starling.pod" .root | nindent 2 }}
  {{- if not .isPreUpgrade }}
  serviceAccountName: {{ $name }}
  {{- end }}
  automountServiceAccountToken: false
  restartPolicy: {{ .restartPolicy }}
  # A continuous backup needs up to 45 s for its last whole point. Other commands are safe to kill, and a deleted job must stop acting.
  terminationGracePeriodSeconds: {{ eq .component "follow" | ternary 60 2 }}
  containers:
    - name: {{ .component }}
      {{- include "starling.container" .root | nindent 6 }}
      command:
        - sh
        - -ec
        - {{ toJson .script }}
        - sh
      args: {{ .args | default list | toJson }}
      resources: {{ toJson $values.cliResources }}
      {{- with .readyFile }}
      readinessProbe:
        exec: { command: [test, -e, {{ . }}] }
        periodSeconds: 5
        timeoutSeconds: 5
      {{- end }}
      env:
        {{- /* The Service has only ready pods, but it works while DNS still has the old addresses of restarted pods. */}}
        - { name: STARLING_NODES, value: "{{ include "starling.seeds" .root }},{{ $name }}:7401" }
        - { name: HOME, value: /tmp }
        - name: IS_INITIALISED
          valueFrom:
            configMapKeyRef: { name: {{ $name }}-initialised, key: initialised, optional: true }
        {{- if $values.tls.enabled }}
        - { name: STARLING_CERTS_DIR, value: /etc/starling/certs }
        {{- with get $values.settings "tls_allow_root_ca" }}
        - { name: STARLING_TLS_ALLOW_ROOT_CA, value: {{ quote . }} }
        {{- end }}
        {{- end }}
      {{- if $credentials }}
      envFrom:
        - secretRef: { name: {{ quote $credentials }} }
      {{- end }}
      volumeMounts:
        - { name: tmp, mountPath: /tmp }
        {{- if $credentials }}
        - { name: backup, mountPath: /etc/starling/backup, readOnly: true }
        {{- end }}
        {{- if $values.tls.enabled }}
        - { name: certs, mountPath: /etc/starling/certs, readOnly: true }
        {{- end }}
  volumes:
    - { name: tmp, emptyDir: {} }
    {{- if $credentials }}
    - { name: backup, secret: { secretName: {{ quote $credentials }}, defaultMode: 0440 } }
    {{- end }}
    {{- if $values.tls.enabled }}
    - {{ include "starling.certs" (dict "root" .root "optional" .isPreUpgrade) | indent 6 | trim }}
    {{- end }}
{{- end }}
