apiVersion: v2
name: pyralog
description: A durable, partitioned and replicated log that any Kafka client can use
type: application
version: {{version}}
appVersion: {{version}}
home: "{{homepage}}"
kubeVersion: ">=1.28.0-0"
