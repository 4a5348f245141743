# An object store for the backups, with made-up keys.
apiVersion: v1
kind: Secret
metadata: { name: s3 }
stringData:
  AWS_ACCESS_KEY_ID: made-up
  AWS_SECRET_ACCESS_KEY: made-up-secret
  AWS_ENDPOINT: http://minio:9000
  AWS_ALLOW_HTTP: "true"
  AWS_REGION: us-east-1
---
apiVersion: v1
kind: Service
metadata: { name: minio }
spec:
  selector: { app: minio }
  ports: [{ port: 9000 }]
---
apiVersion: v1
kind: Pod
metadata: { name: minio, labels: { app: minio } }
spec:
  containers:
    - name: minio
      image: localhost/minio:test
      command: [sh, -ec, "mkdir -p /tmp/data/backups; exec minio server --quiet /tmp/data"]
      env:
        - { name: MINIO_ROOT_USER, value: made-up }
        - { name: MINIO_ROOT_PASSWORD, value: made-up-secret }
        - { name: MINIO_UPDATE, value: "off" }
        - { name: MINIO_BROWSER, value: "off" }
        - { name: MINIO_CALLHOME_ENABLE, value: "off" }
      readinessProbe: { httpGet: { path: /minio/health/ready, port: 9000 }, periodSeconds: 1 }
