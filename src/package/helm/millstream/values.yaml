# The manual is docs/kubernetes.md. NAME below is the release's name, with "-millstream" appended unless it contains that.

image:
  # Required: where you have pushed the image of docs/containers.md.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# 3 or 5. Every node is a voter, so the number cannot change later.
replicas: 3

# Each node's volume. Volumes outlive the release.
storage:
  size: 100Gi
  # Empty for the default StorageClass.
  className: ""

# Memory beyond the broker's own is its page cache.
resources:
  requests:
    cpu: 2
    memory: 4Gi

# Broker properties, without the escapes of a properties file; null removes one. A secret must be a reference:
# ${env:VARIABLE} with extraEnv, or ${directory:/path:file} or ${file:/path:key} with extraVolumes.
properties:
  default.replication.factor: 3
  min.insync.replicas: 2
  # One shard for each CPU that the pod requests.
  num.shards: 2
  # A request reserves no particular CPUs.
  shard.cpus: none

racks:
  # Spreads the pods across zones and sets broker.rack to the zone. Needs Kubernetes 1.35, or 1.34 with the feature gate
  # PodTopologyLabelsAdmission.
  enabled: false

# A listener for clients outside Kubernetes, with a Service for each node and one for bootstrapping.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The host name or IP address that each node advertises, in the order of the pods. With NodePort and without TLS it may
  # be empty: a node then advertises its machine's IP address.
  hosts: []
  # NodePort: the bootstrap port. Node N gets this port + 1 + N.
  nodePort: 31090
  # LoadBalancer: the port of every load balancer, and the networks that may connect (default: all).
  port: 9092
  sourceRanges: []
  # Local preserves the client's address for ACLs and quotas, but only the pod's own machine then accepts connections.
  trafficPolicy: Cluster
  # Of all these Services, of the bootstrap Service, and of each node's in the order of the pods: for static addresses or
  # DNS records.
  annotations: {}
  bootstrapAnnotations: {}
  nodeAnnotations: []
  # Allows this listener without SASL.
  allowAnonymous: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt. Turns on TLS on every port.
  secretName: ""
  # The certificate's whole subject, which the nodes demand of each other. The default is CN=NAME.
  subject: ""

sasl:
  # A Secret with a key for each user, whose value is the password. Turns on SCRAM for clients, and needs TLS.
  secretName: ""
  # Whether users other than superUsers need ACLs.
  acls: true
  superUsers: [admin]

console:
  # read-only, read-write or "off".
  mode: read-only
  # Without SASL: a Secret with the key `password`. Without either, each pod logs a link that opens its console.
  secretName: ""

schemaRegistry:
  # Serves the schema registry at port 8081 of the Service NAME, with the clients' TLS, users and ACLs.
  enabled: false

metrics:
  # A Secret with the keys `username` and `password`, which /metrics then demands. With ACLs and without this Secret,
  # the metrics have pseudonyms instead of the names of topics and groups.
  secretName: ""
  # Objects for the Prometheus Operator, with the labels by which it selects them. The alerts cover all Millstream clusters
  # of a Prometheus, so enable them in one release.
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
  alerts:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

rollout:
  # How long a node may take to recover its logs and rejoin its ISRs before it is restarted.
  startupSeconds: 3600
  # How long a node that is to stop waits for `millstream cluster check --stop` to pass.
  checkSeconds: 120
  # The time for its clean shutdown after that.
  shutdownSeconds: 300
  # Allows an upgrade while some pods are not ready, to repair them.
  force: false

seccomp:
  # A profile that allows io_uring, relative to the kubelet's seccomp directory on every machine. Empty selects
  # RuntimeDefault, under which the broker uses epoll.
  localhostProfile: ""

# Set these to null where the platform assigns them.
podSecurityContext:
  runAsUser: 900
  runAsGroup: 900
  fsGroup: 900

# An existing ServiceAccount, such as one that is bound to a cloud role for tiered storage. Empty for the namespace's default.
serviceAccountName: ""

# false lets nodes share a machine, and fail together.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
