# Where blocks are stored: docs/guides/storage.md
type: S3
config:
  bucket: narthex
  endpoint: s3.eu-central-1.amazonaws.com
  # Without keys, the role of the service account or of the node is used.
  access_key: ""
  secret_key: ""
