# See docs/operations/kubernetes.md.

image:
  # An image built from deploy/Dockerfile, or your own, whose entry point calls cli.Main.
  repository: baton
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []
  # The program in the image, such as [/app/server], if it is not the entry point.
  command: []

# The number of cells: Raft groups, each with its own pods and an equal share of the sessions.
cells: 1
# The number of pods in each cell, at least voters.
replicas: 3
# The first pods of a cell vote, and no other pod ever does, so scaling in cannot cost the quorum.
# Do not change it after the installation.
voters: 3
# The voters of a cell prefer different zones. With true, a voter stays pending unless they can be spread over three.
requireZones: false
# How long after its end a pod that was scaled away is forgotten. It is the first value of the setting
# replace-dead-after: change it afterwards with `baton settings set`.
forgetAfter: 1m

# The settings of a new cluster, such as {auth: "https://login.example.com/jwks.json", auth-audience: shop}.
# An upgrade replaces no setting, whichever value has given it. Use `baton settings set` in a pod, and
# then write the same value here.
settings: {}

# The Secret with ca.crt, ca.key and cluster.key. Default: RELEASE-pki.
pkiSecret: ""

# The total size of the Redis keys. Keep it at half of the memory limit at most.
# Change it afterwards with `baton settings set`. The disk budget is a quarter of a volume.
redisBudget: 512MiB
resources:
  requests: { cpu: "1", memory: 1Gi }
  limits: { memory: 1Gi }
storage:
  size: 20Gi
  className: "" # default: the cluster's

# Browsers, the HTTP API and apps, through the Service RELEASE-web.
web:
  enabled: true
  origins: [] # the first value of the setting web-origins, such as https://app.example.com
  tlsSecret: "" # a Secret of type kubernetes.io/tls; without it, end TLS in your Ingress
  service:
    type: ClusterIP
    port: 7400
    annotations: {}

# Whether the Redis port, and the web port without tlsSecret, may serve other pods without TLS.
allowPlaintext: false

# The Redis port, 6379, for agents beside your applications, and through the Service RELEASE-redis.
redis:
  enabled: false
  passwordSecret: "" # a Secret with the key password. Default: RELEASE-redis

# /metrics is on the port named http, without authentication.
metrics:
  annotations: true # prometheus.io/scrape on the pods
  podMonitor:
    enabled: false # needs the Prometheus Operator
    labels: {}

# Continuous backup; see docs/operations/backups.md. These values set the cluster's policy once.
# Change it afterwards with `baton settings set`.
backup:
  to: "" # s3://BUCKET/PREFIX, or a directory in extraVolumeMounts that all pods share
  interval: "" # between two uploads of the log; 10s by default
  retain: "" # how long each moment can be restored, such as 30d, or forever; 7d by default
  encryptTo: [] # public keys from `baton snapshot keygen`; [none] for none. `to` needs it
  endpoint: "" # the URL of a store other than Amazon S3
  credentialsSecret: "" # a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; or use serviceAccountName

# Name servers remember a pod's former address, in most clusters for half a minute. A pod becomes
# ready no earlier, so that new clients find a pod throughout a rolling update.
readinessDelaySeconds: 30
# A node that stops moves its sessions away, and lets its tasks finish.
terminationGracePeriodSeconds: 120

extraArgs: [] # further flags of `baton start`, such as --log-level=info
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []

serviceAccountName: ""
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
nodeSelector: {}
tolerations: []
affinity: {} # default: prefer a machine and a zone for each pod of a cell
