# Makes a new cluster of the backup sessions.snap, in place of the Helm release named baton:
#
#   kubectl scale statefulset/baton --replicas 0
#   kubectl delete pvc data-baton-0 data-baton-1 data-baton-2 # and those of further pods
#   kubectl apply -f deploy/kubernetes-restore.yaml
#   kubectl wait pod/baton-restore --for=jsonpath={.status.phase}=Running --timeout=5m
#   kubectl attach -i baton-restore <sessions.snap
#   kubectl wait pod/baton-restore --for=jsonpath={.status.phase}=Succeeded
#   kubectl delete pod baton-restore
#   kubectl scale statefulset/baton --replicas 3
#
# Decrypt an encrypted backup on your own machine, so that its key stays there:
#
#   age --decrypt -i backup.key sessions.snap | kubectl attach -i baton-restore
#
# Sessions of clients that were connected to the old cluster end with wrong_cluster, and can be resumed.
# All users of web servers are logged out. With --logins=keep they stay, but so do the logins that have ended since the backup.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-baton-0
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 20Gi } }
---
apiVersion: v1
kind: Pod
metadata:
  name: baton-restore
spec:
  restartPolicy: Never
  securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: { type: RuntimeDefault } }
  initContainers:
    - name: certificate
      image: &image baton:0.8.0 # as in the release
      args: [pki, issue, /authority, --name=baton-0, --out=/pki]
      securityContext: &confined { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
      volumeMounts:
        - { name: authority, mountPath: /authority, readOnly: true }
        - { name: pki, mountPath: /pki }
  containers:
    - name: baton
      image: *image
      args: [snapshot, restore, /dev/stdin, --name=baton-0, --mgmt-addr=baton-0.baton:7401, --data=/data, --pki=/pki, --logins=end]
      stdin: true
      stdinOnce: true
      securityContext: *confined
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: pki, mountPath: /pki, readOnly: true }
  volumes:
    - { name: data, persistentVolumeClaim: { claimName: data-baton-0 } }
    - { name: pki, emptyDir: { medium: Memory } }
    - { name: authority, secret: { secretName: baton-pki, defaultMode: 0440 } }
