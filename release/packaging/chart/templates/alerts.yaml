{{- if .Values.prometheusRule.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "pyralog.fullname" . }}
  labels:
    {{- merge (dict) .Values.prometheusRule.labels (include "pyralog.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | required "files/alerts.yaml is missing; use the chart of a release" | trim | nindent 2 }}
{{- end }}
