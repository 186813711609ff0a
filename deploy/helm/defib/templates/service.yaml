apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "defib.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "defib.labels" . | nindent 4 }}
  ports:
    - { name: metrics, port: 9871, targetPort: metrics }
