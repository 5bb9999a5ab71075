{{- if lt (int .Values.replicas) (int .Values.voters) }}
{{- fail "replicas must be at least voters" }}
{{- end }}
{{- /* Each cell has a StatefulSet of its own, which does not depend on the number of cells. */}}
{{- range $cell := until (include "baton.cells" . | int) }}
{{- with dict "Values" $.Values "Release" $.Release "Chart" $.Chart "cell" $cell }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "baton.setName" . }}
  labels: {{- include "baton.cellLabels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel # no pod is ready before a majority of the voters runs
  selector:
    matchLabels: {{- include "baton.cellLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "baton.cellLabels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: baton
        {{- if .Values.metrics.annotations }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "7402"
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- include "baton.pod" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {{- include "baton.cellSelector" . | nindent 18 }}
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: {{- include "baton.cellSelector" . | nindent 18 }}
      {{- end }}
      # Only the first pods of a cell vote, so it is their zones that decide whether the cell survives the loss of one.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if .Values.requireZones }}
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchExpressions:
              - { key: statefulset.kubernetes.io/pod-name, operator: In, values: {{ include "baton.voterNames" . | splitList "," | toJson }} }
      initContainers:
        # Each start of a pod issues a new certificate. Only this container sees the CA's key.
        - name: certificate
          {{- include "baton.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args: [pki, issue, /authority, --name=$(POD), "--host=$(POD).{{ .Release.Name }}.{{ .Release.Namespace }}.svc", --out=/pki]
          volumeMounts:
            - { name: authority, mountPath: /authority, readOnly: true }
            - { name: pki, mountPath: /pki }
      containers:
        - name: baton
          {{- include "baton.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args:
            - start
            - --name=$(POD)
            {{- if .cell }}
            - --cell=c{{ .cell }}
            {{- end }}
            - --zone=$(POD_ZONE)
            - --advertise-host=$(POD_IP)
            - --join={{ .Release.Name }}:7401
            - --bootstrap-expect={{ .Values.voters }}
            - --voter-names={{ include "baton.voterNames" . }}
            {{- with .Values.forgetAfter }}
            - --set=replace-dead-after={{ . }}
            {{- end }}
            {{- with .Values.redisBudget }}
            - --set=redis-budget={{ . }}
            {{- end }}
            {{- range $name, $value := .Values.settings }}
            {{- /* JSON has no exponent for a large number, and no spaces in a list. */}}
            {{- $text := kindIs "slice" $value | ternary (join "," $value) (kindIs "string" $value | ternary $value (toJson $value)) }}
            - {{ printf "--set=%s=%s" $name (kindIs "bool" $value | ternary (empty $value | ternary "off" "on") $text) | quote }}
            {{- end }}
            - --http=0.0.0.0:7402
            {{- if .Values.allowPlaintext }}
            - --allow-plaintext
            {{- end }}
            {{- if .Values.web.enabled }}
            - --web
            {{- with .Values.web.origins }}
            - {{ printf "--set=web-origins=%s" (join "," .) | quote }}
            {{- end }}
            {{- if .Values.web.tlsSecret }}
            - --web-cert=/web/tls.crt
            - --web-key=/web/tls.key
            {{- end }}
            {{- end }}
            {{- if include "baton.redisSecret" . }}
            - --redis=0.0.0.0:6379
            - --redis-password-file=/redis/password
            {{- end }}
            {{- with .Values.backup }}
            {{- with .encryptTo }}
            - {{ printf "--set=backup-encrypt-to=%s" (join "," .) | quote }}
            {{- end }}
            {{- if .to }}
            - {{ printf "--set=backup-to=%s" .to | quote }}
            {{- with .endpoint }}
            - {{ printf "--set=backup-endpoint=%s" . | quote }}
            {{- end }}
            {{- with .interval }}
            - {{ printf "--set=backup-interval=%v" . | quote }}
            {{- end }}
            {{- with .retain }}
            - {{ printf "--set=backup-retain=%v" . | quote }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: sessions, containerPort: 7400, protocol: UDP }
            - { name: web, containerPort: 7400, protocol: TCP }
            - { name: management, containerPort: 7401, protocol: TCP }
            - { name: gossip, containerPort: 7401, protocol: UDP }
            - { name: http, containerPort: 7402, protocol: TCP }
            {{- if include "baton.redisSecret" . }}
            - { name: redis, containerPort: 6379, protocol: TCP }
            {{- end }}
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            initialDelaySeconds: {{ .Values.readinessDelaySeconds }}
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: pki, mountPath: /pki, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.web.tlsSecret }}
            - { name: web, mountPath: /web, readOnly: true }
            {{- end }}
            {{- if include "baton.redisSecret" . }}
            - { name: redis, mountPath: /redis, readOnly: true }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: authority, secret: { secretName: {{ include "baton.pkiSecret" . }}, defaultMode: 0440 } }
        - { name: pki, emptyDir: { medium: Memory } }
        - { name: tmp, emptyDir: {} }
        {{- with .Values.web.tlsSecret }}
        - { name: web, secret: { secretName: {{ . }}, defaultMode: 0440 } }
        {{- end }}
        {{- with include "baton.redisSecret" . }}
        - { name: redis, secret: { secretName: {{ . }}, defaultMode: 0440 } }
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }
{{- end }}
{{- end }}
