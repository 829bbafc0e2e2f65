# All resources are named after the Helm release.
image:
  repository: pyralog
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent

# As in a pod, for example [{name: registry}].
imagePullSecrets: []

# The first three pods bootstrap the cluster, and any others join it.
replicas: 3

# server.nodes: give a pod one node for every two cores and 1Gi of memory. It can be raised later.
nodesPerPod: 1

storage:
  size: 100Gi
  # Defaults to the cluster's default storage class.
  class: ""
  # Gives each node of a pod its own volume of this size. Kubernetes cannot add volumes to a
  # StatefulSet, so nodesPerPod is then fixed.
  volumePerNode: false

# The Secret with the keys "secret" (the cluster secret) and "admin.password". Defaults to the release
# name. The header of share/k8s/pyralog.yaml has the two commands that create it.
secret: ""

tls:
  # TLS for clients, and mutual TLS between the nodes.
  enabled: true
  # The Secret with tls.crt, tls.key and ca.crt. Defaults to the one above.
  secret: ""

# How clients log in. An empty list turns off authentication and ACLs.
authentication: [SCRAM-SHA-256, SCRAM-SHA-512]
superUsers: ["User:admin"]

# Listeners that may run without TLS or authentication: kafka, http, peer and external.
insecureListeners: []

# A second Kafka listener for clients outside Kubernetes, with one NodePort Service per pod.
external:
  # The name or address at which these clients reach the node ports. It must be in the certificate.
  # Empty disables the listener.
  host: ""
  # Pod N gets this port plus N. It must be a multiple of 10, which allows ten pods. Each further
  # node of a pod adds 10.
  firstNodePort: 30090

# Raise the request and the limit together. Without a limit, the nodes size their pools for half of
# the machine's memory.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# server.memory_limit, which the nodes of a pod share. Defaults to 75% of resources.limits.memory.
memoryLimit: ""

zones:
  # Spreads the pods evenly over the zones. DoNotSchedule leaves a pod pending instead of adding it
  # to a fuller zone, and needs a zone label on the Kubernetes nodes. Empty disables the spreading.
  spread: ScheduleAnyway
  # Sets each node's rack to its zone, so that replicas span the zones. Kubernetes copies the zone to
  # the pod from 1.35 on. With an older version, the nodes have no rack.
  rack: true

nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a different machine for each pod.
affinity: {}
priorityClassName: ""

# Pyralog does not call the Kubernetes API, so the account has no roles and its token is not mounted.
serviceAccount:
  create: true
  # Defaults to the release name, or to the namespace's default account if create is false.
  name: ""
  annotations: {}

podAnnotations: {}
podLabels: {}
# For the Service that clients bootstrap from.
serviceAnnotations: {}

# Further variables of the container, such as the credentials of a bucket.
env: []

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # The Secret with the "username" and "password" of a user that may describe the cluster. Required
  # with authentication.
  secret: ""

# Text appended to node.toml. It must not contain [server], [cluster] or [security]. A change
# restarts the pods one at a time.
configuration: ""
