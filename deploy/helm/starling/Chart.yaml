apiVersion: v2
name: starling
description: A leaderless, sharded key-value database
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.27.0-0"
keywords: [database, key-value, dynamo]
