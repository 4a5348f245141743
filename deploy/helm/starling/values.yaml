# docs/guide/kubernetes.md explains the tasks behind these values.

# The number of nodes. Change it here, never with `kubectl scale`.
replicas: 3

# For Argo CD, `helm template | kubectl apply`, and other tools that only render the chart. See docs/guide/gitops.md.
gitops:
  enabled: false
  # How many of the pods are members of the ring; 0 for all. To shrink, lower this number first, and `replicas` afterwards.
  members: 0

image:
  repository: starling
  tag: "" # Empty for the chart's appVersion.
  pullPolicy: IfNotPresent
  pullSecrets: [] # Names of secrets.

# These apply only when the cluster is created.
newCluster:
  replicationFactor: 3 # Replicas of each key.
  partitions: 256

# Settings of the nodes, such as `max_value_size: 4MiB`. See docs/reference/configuration.md.
settings: {}

# The volume of each node. Kubernetes allows no later change of these values.
storage:
  size: 10Gi
  className: "" # Empty for the default class.

# A node sizes its caches by the memory limit, which must be at least 256Mi.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }

service:
  type: ClusterIP
  appProtocol: "" # Of the HTTP port. With TLS, the default is `https`, unless the type is LoadBalancer.
  annotations: {}

tls:
  # Requires TLS and authentication. To turn both off, also set `settings.tls` to `off`.
  enabled: true
  # `generated` by Helm, `cert-manager`, or `existing`.
  source: generated
  # How long the certificates of the nodes and of root are valid, unless they are `existing`. 0 means ten years for generated
  # certificates, because nothing renews them automatically, and one year with cert-manager.
  validDays: 0
  # Raise this number to renew generated certificates.
  generation: 1
  existing:
    ca: "" # A ConfigMap with nodes.crt and clients.crt.
    nodes: "" # A TLS secret with one certificate for all nodes.
    root: "" # A TLS secret with the certificate of the user root.
  # Pods authenticate with the tokens of their service accounts, as the user NAMESPACE.NAME. Empty turns this off.
  # `kubectl get --raw /.well-known/openid-configuration` shows the issuer.
  serviceAccountIssuer: https://kubernetes.default.svc.cluster.local

backup:
  target: "" # Such as s3://bucket/path. Empty for no backups.
  credentials: "" # A secret with variables such as AWS_ACCESS_KEY_ID. Its entries are also files in /etc/starling/backup.
  schedule: "17 * * * *"
  continuous: false # Follows the changes. The schedule then only prunes.
  keep: 14d
  flags: [] # For `starling backup create`, such as [--encrypt-to, age1…].

# Links to the releases in other regions.
regions:
  buckets: [] # Names or patterns, such as [carts*]. Use the same list in all regions, and only add to it.
  plainOnly: false # Link although tables, strict buckets or locks match `buckets`. Links do not copy them.
  ownSettings: false # Link although a bucket's TTL or indexes differ between the regions.
  merge: false # Link although a bucket already has keys in several regions. Reads miss keys until the link has copied them.
  # The other regions, such as `us: { address: "us.example.com:7401" }`. An empty address only prepares the link.
  links: {}
  # The Service through which the other regions connect. Any type but ClusterIP needs TLS.
  service:
    type: ClusterIP
    annotations: {}
    sourceRanges: [] # The CIDRs that a LoadBalancer admits.

# An idle pod with the CLI, for imports and restores. It authenticates as the user root, and has the credentials of the backup.
cli:
  enabled: false

# For the pods that run the CLI: jobs, backups, `helm test` and `cli`.
cliPodAnnotations: {}
cliPodLabels: {}
cliResources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 1Gi }

monitoring:
  # These two need the Prometheus Operator.
  serviceMonitor: false
  alerts: false
  # A ConfigMap for Grafana's sidecar.
  dashboard: false
  labels: {} # The labels by which Prometheus selects its objects.
  endpoint: {} # Further fields of the ServiceMonitor's endpoint. With TLS, it needs `authorization`.

networkPolicy:
  enabled: false
  # Who may connect besides the pods of this release. The default is every pod of the namespace.
  from:
    - podSelector: {}

# Nodes listen on IPv6 as well as IPv4. Set this if the first address of a pod is an IPv6 address.
ipv6: false
clusterDomain: cluster.local
# Helm merges your values into this map. To remove a field, as OpenShift requires for the three numbers, set it to `null`.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7401
  runAsGroup: 7401
  fsGroup: 7401
  seccompProfile: { type: RuntimeDefault }
nodeSelector: {}
tolerations: []

# These apply only to the pods of the nodes.
podAnnotations: {}
podLabels: {}
priorityClassName: ""
affinity: {}
# Pods spread over zones and machines where they can. `DoNotSchedule` makes the spread over zones a rule, and
# needs a zone label on every machine.
spread: ScheduleAnyway
# The zones of pods that Kubernetes gives no zone label, such as `starling-0: eu-west-1a`. This does not place the pods.
zones: {}
# It must exceed the setting shutdown_delay by 40 s.
terminationGracePeriodSeconds: 60

# Annotations of the service account that all pods use, for example for a cloud role that may write backups.
serviceAccountAnnotations: {}
