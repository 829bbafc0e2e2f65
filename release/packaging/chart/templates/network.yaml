# A headless service for the nodes, which must resolve each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: {{ .Release.Name }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ .Release.Name }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 8080 }
    - { name: peers, port: 7070 }
    - { name: records, port: 7071 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-clients
  {{- with .Values.serviceAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    app.kubernetes.io/name: {{ .Release.Name }}
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: http, port: 8080, targetPort: http }
{{- if .Values.external.host }}
{{- if gt (int .Values.replicas) 10 }}{{ fail "external.host supports at most 10 replicas" }}{{ end }}
{{- range $pod := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-external-{{ . }}
spec:
  type: NodePort
  # A node can lead partitions before it is ready.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ . }}
  ports:
    - { name: external, port: 9094, nodePort: {{ add $.Values.external.firstNodePort . }} }
    {{- range untilStep 1 (int $.Values.nodesPerPod) 1 }}
    - { name: external-{{ . }}, port: {{ add 9094 (mul 10 .) }}, nodePort: {{ add $.Values.external.firstNodePort $pod (mul 10 .) }} }
    {{- end }}
{{- end }}
{{- end }}
