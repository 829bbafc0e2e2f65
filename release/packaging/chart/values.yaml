# All resources are named after the Helm release.
image:
  repository: pyralog
  # Defaults to the chart's version.
  tag: ""

# The first three nodes bootstrap the cluster, and any others join it.
replicas: 3

storage:
  size: 100Gi
  # Defaults to the cluster's default storage class.
  class: ""

# The Secret whose "secret" key authenticates the nodes to each other. Defaults to the release name.
# Create it once:
#   kubectl create secret generic NAME --from-literal=secret="$(openssl rand -hex 32)"
secret: ""

tls:
  # A Secret of type kubernetes.io/tls. Enables TLS for clients and probes.
  secret: ""

resources:
  requests:
    cpu: "1"
    memory: 1Gi

# Text appended to node.toml. It must not contain [server], [cluster] or [security].
configuration: ""
