apiVersion: v2
name: ringhold
description: A sharded, replicated key-value store with secondary indexes
type: application
version: 0.13.0
appVersion: 0.13.0
kubeVersion: ">=1.29.0-0"
