apiVersion: v2
name: barnabas
description: A Barnabas cluster (Apache Kafka's protocol) with TLS and logins
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.27.0-0"
keywords: [kafka, streaming]
