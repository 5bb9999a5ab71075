{{- define "baton.selector" -}}
app.kubernetes.io/name: baton
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "baton.pkiSecret" -}}
{{ .Values.pkiSecret | default (printf "%s-pki" .Release.Name) }}
{{- end }}

{{- define "baton.voterNames" -}}
{{ range $i := until (int .Values.voters) }}{{ if $i }},{{ end }}{{ $.Release.Name }}-{{ $i }}{{ end }}
{{- end }}

{{/* The fields that both containers of a pod have. */}}
{{- define "baton.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with .Values.image.command }}
command: {{ toJson . }}
{{- end }}
env:
  - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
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
resources: {{ toJson .Values.resources }}
securityContext: {{ toJson .Values.securityContext }}
{{- end }}
