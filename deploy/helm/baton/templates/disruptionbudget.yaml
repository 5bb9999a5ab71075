{{- range $cell := until (include "baton.cells" . | int) }}
{{- with dict "Release" $.Release "cell" $cell }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "baton.setName" . }}
  labels: {{- include "baton.cellLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {{- include "baton.cellSelector" . | nindent 4 }}
{{- end }}
{{- end }}
