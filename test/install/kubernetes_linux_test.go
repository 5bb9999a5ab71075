package install

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// startKubernetes starts a Kubernetes of one machine, with a name server and six volumes. It has no
// kube-proxy, so only headless services work.
func startKubernetes(t *testing.T) {
	t.Setenv("KUBECONFIG", "/run/kubeconfig")
	t.Setenv("HOME", "/run")
	shell(t, `
		hostname machine
		install -m 600 test/install/testdata/kubeconfig.yaml /run/kubeconfig
		echo test,test,1,system:masters >/run/tokens
		openssl ecparam -name prime256v1 -genkey -noout -out /run/accounts.key
		ln -s "$(dirname "$(command -v host-local)")" /run/cni-bin
		install -D -t /run/cni test/install/testdata/pods.conflist

		# cover FILE TEXT replaces a file for the processes of this test.
		cover() { new=$(mktemp -p /run); printf "$2\n" >$new; mount --bind $new $1; }
		cover /etc/resolv.conf 'nameserver `+hostIP+`\nsearch default.svc.cluster.local'
		# The kubelet requires these values, and must not set them for the whole machine.
		cover /proc/sys/vm/overcommit_memory 1; cover /proc/sys/vm/panic_on_oom 0
		cover /proc/sys/kernel/panic 10; cover /proc/sys/kernel/panic_on_oops 1
		cover /proc/sys/kernel/keys/root_maxkeys 1000000; cover /proc/sys/kernel/keys/root_maxbytes 25000000`)
	spawn(t, "containerd", "containerd --config test/install/testdata/containerd.toml")
	spawn(
		t,
		"etcd",
		"etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379",
	)
	spawn(t, "apiserver", "kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir /run/apiserver --token-auth-file /run/tokens"+
		" --service-account-key-file /run/accounts.key --service-account-signing-key-file /run/accounts.key --service-account-issuer https://machine"+
		" --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP --feature-gates PodTopologyLabelsAdmission=true")
	awaitShell(t, "ctr version")
	importImage(t, "pause:1", shell(t, `printf %s "$(command -v catatonit)"`), "/pause", "-P")
	awaitShell(t, "kubectl get --raw /readyz")
	spawn(
		t,
		"controllers",
		"kube-controller-manager --kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0 --flex-volume-plugin-dir /run/flex",
	)
	spawn(t, "scheduler", "kube-scheduler --kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0")
	spawn(
		t,
		"kubelet",
		"kubelet --kubeconfig $KUBECONFIG --config test/install/testdata/kubelet.yaml --node-labels topology.kubernetes.io/zone=east --node-ip "+hostIP,
	)
	spawn(t, "coredns", "coredns -conf test/install/testdata/Corefile")
	for i := range 6 {
		shell(t, fmt.Sprintf(`mkdir /var/lib/volume-%[1]d; kubectl create -f - <<END
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-%[1]d }
spec:
  capacity: { storage: 20Gi }
  accessModes: [ReadWriteOnce]
  local: { path: /var/lib/volume-%[1]d }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }] } }
END`, i))
	}
	awaitShell(t, "kubectl get serviceaccount default; kubectl wait node/machine --for condition=Ready")
}

// importImage gives the container runtime the image localhost/NAME. Its only file is a copy of the
// static program, at the path entrypoint[0].
func importImage(t *testing.T, name, program string, entrypoint ...string) {
	dir := t.TempDir()
	shell(t, fmt.Sprintf("install -D %s %s/root%s; tar -cf %[2]s/layer.tar -C %[2]s/root .", program, dir, entrypoint[0]))
	layer, err := os.ReadFile(dir + "/layer.tar")
	rig.Must(t, err)
	writeJSON(t, dir+"/config.json", map[string]any{
		"os": "linux", "architecture": runtime.GOARCH,
		"config": map[string]any{"Entrypoint": entrypoint},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
	})
	writeJSON(
		t,
		dir+"/manifest.json",
		[]map[string]any{{"Config": "config.json", "RepoTags": []string{"localhost/" + name}, "Layers": []string{"layer.tar"}}},
	)
	shell(t, "tar -c -C "+dir+" manifest.json config.json layer.tar | ctr --namespace k8s.io images import -")
}

func writeJSON(t *testing.T, path string, v any) {
	data, err := json.Marshal(v)
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(path, data, 0o600))
}
