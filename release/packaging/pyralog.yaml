# Three nodes on Kubernetes 1.28 or later, using the image built from the release's Dockerfile.
# Create the certificate, the cluster secret and the admin's password once, then apply this file:
#   NS=default
#   pyralog init secrets --tls --hosts pyralog-clients --san "pyralog-clients.$NS.svc,*.pyralog.$NS.svc"
#   kubectl -n $NS create secret generic pyralog --from-file=secrets/node-1
#   kubectl -n $NS apply -f pyralog.yaml
# Clients inside Kubernetes bootstrap from pyralog-clients:9092 with SASL_SSL and secrets/ca.crt.
apiVersion: v1
kind: ConfigMap
metadata:
  name: pyralog
  labels:
    app.kubernetes.io/name: pyralog
data:
  # Environment variables from the image and the pod override this file.
  node.toml: |
    [server]
    peer_addr = "0.0.0.0:7070"

    [cluster]
    secret_file = "/etc/pyralog-secret/secret"
    # A pod does not start without its claim, so an empty volume is a replaced disk. Turn this off
    # with local volumes, which are also empty while their disk is not mounted.
    replace_node = true

    [security]
    insecure_listeners = []
    tls = { cert = "/etc/pyralog-tls/tls.crt", key = "/etc/pyralog-tls/tls.key", peer_ca = "/etc/pyralog-tls/ca.crt" }
    authentication = ["SCRAM-SHA-256","SCRAM-SHA-512"]
    super_users = ["User:admin"]
    bootstrap_password_file = "/etc/pyralog-secret/admin.password"
---
# A headless service for the nodes, which must resolve each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: pyralog
  labels:
    app.kubernetes.io/name: pyralog
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pyralog
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 8080 }
    - { name: peers, port: 7070 }
    - { name: records, port: 7071 }
---
apiVersion: v1
kind: Service
metadata:
  name: pyralog-clients
  labels:
    app.kubernetes.io/name: pyralog
spec:
  selector:
    app.kubernetes.io/name: pyralog
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: http, port: 8080, targetPort: http }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pyralog
  labels:
    app.kubernetes.io/name: pyralog
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pyralog
  labels:
    app.kubernetes.io/name: pyralog
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: pyralog
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pyralog
  labels:
    app.kubernetes.io/name: pyralog
spec:
  serviceName: pyralog
  replicas: 3
  # Bootstrap needs all initial voters, so the pods must start together.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: { partition: 0 }
  selector:
    matchLabels:
      app.kubernetes.io/name: pyralog
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pyralog
    spec:
      serviceAccountName: pyralog
      automountServiceAccountToken: false
      # Service links would add PYRALOG_ variables that are not settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 3630
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pyralog
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: pyralog
      containers:
        - name: node
          image: pyralog:{{version}}
          imagePullPolicy: IfNotPresent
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
              value: $(POD_NAME).pyralog.$(POD_NAMESPACE).svc:9092
            - name: PYRALOG_SERVER_ADVERTISED_PEER_HOST
              value: $(POD_NAME).pyralog.$(POD_NAMESPACE).svc
            - name: PYRALOG_CLUSTER_BOOTSTRAP_SERVERS
              value: pyralog-0.pyralog.$(POD_NAMESPACE).svc:7070,pyralog-1.pyralog.$(POD_NAMESPACE).svc:7070,pyralog-2.pyralog.$(POD_NAMESPACE).svc:7070
            - name: PYRALOG_CLUSTER_NAME
              value: $(POD_NAMESPACE)/pyralog
            # Kubernetes 1.35 and later copy this label from the machine. Otherwise it is empty.
            - name: PYRALOG_KAFKA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 8080 }
            - { name: peers, containerPort: 7070 }
            - { name: records, containerPort: 7071 }
          # The port opens after log recovery, once a majority of nodes is up. Restarting the pod
          # would speed up neither.
          startupProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A hung node does not respond to the preStop hook either.
            terminationGracePeriodSeconds: 30
          # Holds a stopping pod while that would break a quorum, within the grace period.
          lifecycle:
            preStop:
              httpGet: { path: "/restartz?waitSeconds=3600", port: http, scheme: HTTPS }
          # A restarted pod is ready once its replicas are in sync, so a rolling update waits for that.
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/pyralog }
            - { name: config, mountPath: /etc/pyralog }
            - { name: secret, mountPath: /etc/pyralog-secret, readOnly: true }
            - { name: tls, mountPath: /etc/pyralog-tls, readOnly: true }
      volumes:
        - name: config
          configMap:
            name: pyralog
        - name: secret
          secret:
            secretName: pyralog
        - name: tls
          secret:
            secretName: pyralog
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
