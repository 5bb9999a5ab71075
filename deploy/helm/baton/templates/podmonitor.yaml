{{- if .Values.metrics.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "baton.selector" . | nindent 4 }}
    {{- with .Values.metrics.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "baton.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      relabelings: # the alerts expect one job for each cluster, with a name that begins with "baton"
        - { targetLabel: job, replacement: "baton/{{ .Release.Namespace }}/{{ .Release.Name }}" }
{{- end }}
