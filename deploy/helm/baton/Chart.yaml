apiVersion: v2
name: baton
description: A session store cluster that keeps client sessions alive while servers are deployed or fail
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.25.0-0"
