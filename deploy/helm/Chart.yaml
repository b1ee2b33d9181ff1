apiVersion: v2
name: corral
description: A replicated server for clients of Apache ZooKeeper
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.26.0-0"
