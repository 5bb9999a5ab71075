apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [10.88.0.1]
clusterDomain: cluster.local
resolvConf: ""
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
# The kubelet shares its machine, so it must neither manage it nor fail for its state.
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
makeIPTablesUtilChains: false
hairpinMode: none
localStorageCapacityIsolation: false
evictionHard: { memory.available: 10Mi }
imageGCHighThresholdPercent: 100
failSwapOn: false
failCgroupV1: false
volumePluginDir: /run/flex
