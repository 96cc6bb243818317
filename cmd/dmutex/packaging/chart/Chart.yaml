apiVersion: v2
name: dmutex
description: Distributed locks and leader election without a lock server
type: application
version: 0.1.0
appVersion: dev
kubeVersion: ">=1.29.0-0"
keywords: [lock, mutex, leader-election]
