apiVersion: v2
name: millstream
description: A Kafka-compatible cluster of three or five Millstream nodes, each a broker and a controller
type: application
version: 0.1.7
appVersion: 0.1.7
# Pods have the label apps.kubernetes.io/pod-index from 1.28 on.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
