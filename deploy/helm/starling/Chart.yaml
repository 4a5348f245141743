apiVersion: v2
name: starling
description: A leaderless, sharded key-value database
type: application
version: 0.1.5
appVersion: 0.1.5
kubeVersion: ">=1.27.0-0"
keywords: [database, key-value, dynamo]
