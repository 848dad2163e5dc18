apiVersion: v2
name: braid
description: A key-value store that serves etcd's v3 API from many Raft groups
type: application
version: 0.10.0
appVersion: "0.10.0"
kubeVersion: ">=1.27.0-0"
