{{- $scheme := ternary ", scheme: HTTPS" "" .Values.tls.enabled -}}
{{- $secret := .Values.secret | default .Release.Name -}}
{{- $volumes := ternary (int .Values.nodesPerPod) 1 .Values.storage.volumePerNode -}}
{{- $account := .Values.serviceAccount.name | default (ternary .Release.Name "default" .Values.serviceAccount.create) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  # Bootstrap needs all initial voters, so the pods must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ .Release.Name }}
        {{- with omit .Values.podLabels "app.kubernetes.io/name" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # A node does not watch its file, so a new configuration must change the pod.
        checksum/configuration: {{ include (print .Template.BasePath "/configuration.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $account }}
      automountServiceAccountToken: false
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      # A node advertises its host name until it finds itself among the bootstrap servers. The name
      # is limited to 64 characters.
      setHostnameAsFQDN: true
      # Service links would add PYRALOG_ variables that are not settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.zones.spread }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ . }}
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $.Release.Name }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: {{ .Release.Name }}
        {{- end }}
      containers:
        - name: node
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [--config, /etc/pyralog/node.toml]
          env:
            - name: PYRALOG_SERVER_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PYRALOG_SERVER_ADVERTISED_ADDR
              value: $(POD_NAME).{{ .Release.Name }}.$(POD_NAMESPACE).svc:9092
            {{- if .Values.zones.rack }}
            # Kubernetes 1.35 and later copy this label from the machine. Otherwise it is empty.
            - name: PYRALOG_KAFKA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            {{- if .Values.external.host }}
            - name: PYRALOG_LISTENERS_EXTERNAL_BIND_ADDR
              value: 0.0.0.0:9094
            # The pod's ordinal is the last digit of its node port.
            - name: PYRALOG_LISTENERS_EXTERNAL_ADVERTISED_ADDR
              value: "{{ .Values.external.host }}:{{ div .Values.external.firstNodePort 10 }}$(PYRALOG_SERVER_NODE_ID)"
            {{- end }}
            # A restarted pod has a new IP address, and its peers would cache the old one for 30 s.
            - name: BUN_CONFIG_DNS_TIME_TO_LIVE_SECONDS
              value: "0"
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 8080 }
            - { name: peers, containerPort: 7070 }
            - { name: records, containerPort: 7071 }
          # The port opens after log recovery, once a majority of nodes is up. Restarting the pod
          # would speed up neither.
          startupProbe:
            httpGet: { path: /healthz, port: http{{ $scheme }} }
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /healthz, port: http{{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Holds a stopping pod while that would break a quorum, within the grace period.
          lifecycle:
            preStop:
              httpGet: { path: "/restartz?waitSeconds=90", port: http{{ $scheme }} }
          # A restarted pod is ready once its replicas are in sync, so a rolling update waits for that.
          readinessProbe:
            httpGet: { path: /readyz, port: http{{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/pyralog }
            {{- range untilStep 1 $volumes 1 }}
            - { name: data-{{ . }}, mountPath: /var/lib/pyralog-{{ . }} }
            {{- end }}
            - { name: config, mountPath: /etc/pyralog }
            - { name: secret, mountPath: /etc/pyralog-secret, readOnly: true }
            {{- if .Values.tls.enabled }}
            - { name: tls, mountPath: /etc/pyralog-tls, readOnly: true }
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ .Release.Name }}
        - name: secret
          secret:
            secretName: {{ $secret }}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ .Values.tls.secret | default $secret }}
        {{- end }}
  volumeClaimTemplates:
    {{- range until $volumes }}
    - metadata:
        name: data{{ if . }}-{{ . }}{{ end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.storage.size }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
