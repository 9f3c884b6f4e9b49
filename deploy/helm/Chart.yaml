apiVersion: v2
name: narthex
description: A Prometheus that also runs as a cluster
type: application
version: 0.10.0
appVersion: 0.10.0
