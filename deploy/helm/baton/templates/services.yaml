# The name of this Service resolves to all pods. Nodes and clients in Go use it.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "baton.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the nodes find each other before they are ready
  selector: {{- include "baton.selector" . | nindent 4 }}
  ports:
    - { name: sessions, port: 7400, protocol: UDP }
    - { name: management, port: 7401, protocol: TCP }
{{- if .Values.web.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-web
  labels: {{- include "baton.selector" . | nindent 4 }}
  annotations: {{ toJson .Values.web.service.annotations }}
spec:
  type: {{ .Values.web.service.type }}
  selector: {{- include "baton.selector" . | nindent 4 }}
  ports:
    - { name: web, port: {{ .Values.web.service.port }}, targetPort: web, protocol: TCP }
{{- end }}
{{- if include "baton.redisSecret" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-redis
  labels: {{- include "baton.selector" . | nindent 4 }}
spec:
  selector: {{- include "baton.selector" . | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis, protocol: TCP }
{{- end }}
