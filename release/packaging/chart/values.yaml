# All resources are named after the Helm release.
image:
  repository: pyralog
  # Defaults to the chart's version.
  tag: ""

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

# The nodes of a pod share 75% of limits.memory, or without it half of the machine's memory.
resources:
  requests:
    cpu: "1"
    memory: 1Gi

# Text appended to node.toml. It must not contain [server], [cluster] or [security].
configuration: ""
