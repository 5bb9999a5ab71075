{{- /* A Job that runs one command against the cluster. Its pod has no label that a Service selects. */}}
{{- define "baton.hook" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-{{ .verb }}
  annotations:
    helm.sh/hook: {{ .when }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    spec:
      restartPolicy: OnFailure
      {{- include "baton.pod" . | nindent 6 }}
      initContainers:
        - name: certificate
          {{- include "baton.container" . | nindent 10 }}
          args: [pki, issue, /authority, --name=hook, --out=/pki]
          volumeMounts:
            - { name: authority, mountPath: /authority, readOnly: true }
            - { name: pki, mountPath: /pki }
      containers:
        - name: baton
          {{- include "baton.container" . | nindent 10 }}
          args: {{ concat (list "cells" .verb (printf "--addr=%s:7401" .Release.Name)) .args | toJson }}
          volumeMounts:
            - { name: pki, mountPath: /pki, readOnly: true }
      volumes:
        - { name: authority, secret: { secretName: {{ include "baton.pkiSecret" . }}, defaultMode: 0440 } }
        - { name: pki, emptyDir: { medium: Memory } }
{{- end }}

{{- $root := dict "Values" .Values "Release" .Release "Chart" .Chart }}

{{- /* New cells get their share once they have formed. */}}
{{- if gt (include "baton.cells" . | int) 1 }}
{{- $args := list "--detach" (printf "--expect=%s" (include "baton.cells" .)) }}
{{- include "baton.hook" (merge (dict "verb" "balance" "when" "post-install,post-upgrade" "args" $args) $root) }}
{{- end }}

{{- /* Surplus cells give their sessions away before Helm deletes their pods. */}}
{{- $surplus := include "baton.surplusCells" . | fromJsonArray }}
{{- if $surplus }}
{{- include "baton.hook" (merge (dict "verb" "remove" "when" "pre-upgrade" "args" (append $surplus "--if-exists")) $root) }}
{{- end }}
