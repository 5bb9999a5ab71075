image: { repository: localhost/baton, tag: release }
resources: { requests: { cpu: 50m, memory: 256Mi } }
readinessDelaySeconds: 5 # this cluster's name server has no cache
allowPlaintext: true
forgetAfter: 10s
extraArgs: [--log-level=info]
