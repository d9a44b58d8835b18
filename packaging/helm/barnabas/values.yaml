# The manual's page is docs/kubernetes.md. Its pods have run only under one kubelet.

# Required. No image is published: build the repository's Dockerfile, and push it to your registry.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Required. Make one with `barnabas random-uuid`, and never change it.
clusterId: ""

# Required. A Secret of yours whose key `password` is the password of the super user `admin`.
adminSecret: ""

# Required: either `issuer` or `secret`.
tls:
  # A cert-manager issuer of a private CA, which issues the certificate.
  issuer: ""
  issuerKind: Issuer
  duration: 8760h
  # Or a Secret of yours with `ca.crt`, and with key and certificate in `tls-combined.pem`.
  secret: ""
  # Nodes log in to each other with the certificate, so its subject is a super user.
  # Default: CN=NAME.NAMESPACE. Set it only with `secret`.
  subject: ""

# The number of nodes. Each is a broker, and its node id is the number of its pod.
replicas: 3
# The brokers in each node, one for each core that it should use, or `auto` to follow the CPU limit
# in `node.resources`. Each broker's ports, external ones too, are 100 above those of the one before.
brokers: 1
# The first nodes are also the controllers. This number cannot change after the installation.
voters: 3
# Whether voters that are all empty found a new cluster. `install`: only on their first volumes, which
# they record in a ConfigMap. `always` and `never` need no Role and no access to Kubernetes' API.
bootstrap: install
# Runs `barnabas recover-metadata` before each node starts. Set it only while you recover lost voters.
recoverMetadata: false
# Before you lower `replicas`, run `barnabas cluster decommission` for the last nodes and list them.
decommissioned: []

# Settings of server.properties. A change restarts the nodes, one at a time.
# For a secret, write %{env:NAME}, and give NAME with `node.envFrom`.
config:
  default.replication.factor: 3
  min.insync.replicas: 2

# One volume for each node. Kubernetes refuses to change these in a StatefulSet that exists.
storage:
  size: 100Gi
  # Default: the cluster's default StorageClass.
  className: ""

# Before a node stops, it waits this long for the other nodes to be up and in sync.
stopWaitSeconds: 600

spread:
  # Spread the nodes evenly over zones. Turn it off if your machines have no zone label.
  zones: true
  # At most one node on each machine.
  machines: true

# Access from outside the Kubernetes cluster: one Service for each node.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The name at which clients reach a node. {id} stands for the node id: kafka-{id}.example.com.
  host: ""
  # LoadBalancer: the port of every node.
  port: 9094
  # NodePort: node 0 has this port, node 1 the next, and so on.
  firstNodePort: 30094
  # Of each Service; {id} works here too.
  annotations: {}
  loadBalancerSourceRanges: []

# `node`, `console`, `registry`, `gateway`, `connect` and `backup` each take these settings of a pod:
# resources, nodeSelector, tolerations, podAnnotations, priorityClassName, serviceAccountName,
# envFrom, volumes and volumeMounts.
node:
  resources:
    requests: {cpu: "1", memory: 2Gi}

console:
  enabled: false
  readOnly: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}

registry:
  enabled: false
  replicas: 2
  compatibility: BACKWARD
  resources:
    requests: {cpu: 100m, memory: 256Mi}

gateway:
  enabled: false
  replicas: 2
  # The web pages that may use it, such as [https://app.example.com].
  origins: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

connect:
  enabled: false
  replicas: 2
  # Settings of the workers.
  config:
    group.id: connect-cluster
    config.storage.topic: connect-configs
    offset.storage.topic: connect-offsets
    status.storage.topic: connect-status
    config.storage.replication.factor: 3
    offset.storage.replication.factor: 3
    status.storage.replication.factor: 3
  resources:
    requests: {cpu: 500m, memory: 512Mi}

backup:
  enabled: false
  # s3://bucket/prefix with keys from `envFrom`, or a folder under one of `volumeMounts`.
  location: ""
  # Required. A Secret of yours whose key `key` encrypts the logins, connectors and webhooks.
  keySecret: ""
  every: 1h
  keep: 48
  # More options of `barnabas backup create`, such as [--throttle, 50MB].
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# For the Prometheus Operator.
monitoring:
  # A PodMonitor for the nodes, and for each of the registry, the gateway, Connect and the backup.
  enabled: false
  # The labels by which your Prometheus selects PodMonitors and PrometheusRules.
  labels: {}
  # The alert rules: --set-file monitoring.rules=packaging/prometheus/rules.yml
  rules: ""

clusterDomain: cluster.local

# The image's user is 1000.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
