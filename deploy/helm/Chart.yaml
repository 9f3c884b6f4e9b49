apiVersion: v2
name: narthex
description: A Prometheus that also runs as a cluster
type: application
version: 0.9.0
appVersion: 0.9.0
