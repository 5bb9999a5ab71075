{{- define "baton.selector" -}}
app.kubernetes.io/name: baton
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "baton.pkiSecret" -}}
{{ .Values.pkiSecret | default (printf "%s-pki" .Release.Name) }}
{{- end }}

{{/* The Secret with the password of the Redis port, or nothing without that port. */}}
{{- define "baton.redisSecret" -}}
{{ if (.Values.redis).enabled }}{{ .Values.redis.passwordSecret | default (printf "%s-redis" .Release.Name) }}{{ end }}
{{- end }}

{{/* A release that was installed by an older chart may lack the value. */}}
{{- define "baton.cells" -}}
{{ .Values.cells | default 1 | int }}
{{- end }}

{{/* The cells that have a StatefulSet although the value cells excludes them, as a JSON array. */}}
{{- define "baton.surplusCells" -}}
{{- $names := list }}
{{- if .Release.IsUpgrade }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $cell := dig "metadata" "labels" "baton-cell" "" . }}
{{- if and (eq .metadata.name (printf "%s-%s" $.Release.Name $cell)) (ge (trimPrefix "c" $cell | int) (include "baton.cells" $ | int)) }}
{{- $names = append $names $cell }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* The next four templates need .cell, the number of a cell. The first cell, 0, has no suffix and no label. */}}
{{- define "baton.setName" -}}
{{ .Release.Name }}{{ if .cell }}-c{{ .cell }}{{ end }}
{{- end }}

{{- define "baton.cellLabels" -}}
{{ include "baton.selector" . }}
{{- if .cell }}
baton-cell: c{{ .cell }}
{{- end }}
{{- end }}

{{- define "baton.cellSelector" -}}
matchLabels: {{- include "baton.cellLabels" . | nindent 2 }}
{{- if not .cell }}
matchExpressions: [{ key: baton-cell, operator: DoesNotExist }]
{{- end }}
{{- end }}

{{- define "baton.voterNames" -}}
{{ range $i := until (int .Values.voters) }}{{ if $i }},{{ end }}{{ include "baton.setName" $ }}-{{ $i }}{{ end }}
{{- end }}

{{/* The fields that the pods of nodes and of hooks have. */}}
{{- define "baton.pod" -}}
enableServiceLinks: false # their variables could be mistaken for flags
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ . }}
{{- else }}
automountServiceAccountToken: false
{{- end }}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "baton.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with .Values.image.command }}
command: {{ toJson . }}
{{- end }}
env:
  - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
  - { name: POD_ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
  - { name: BATON_DATA, value: /data }
  - { name: BATON_PKI, value: /pki }
  {{- range .Values.env }}
  - {{ toJson . }}
  {{- end }}
envFrom:
  {{- with .Values.backup.credentialsSecret }}
  - secretRef: { name: {{ . }} }
  {{- end }}
  {{- range .Values.envFrom }}
  - {{ toJson . }}
  {{- end }}
securityContext: {{ toJson .Values.securityContext }}
{{- end }}
