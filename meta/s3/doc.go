// Package s3 groups the leader's part of S3. It owns the buckets, the access keys and the webhooks.
//
//   - objects serves the gateway's requests: objects by bucket and key, uploads, versions, buckets, keys.
//   - listing reads a folder as a bucket: it finds and lists objects by their keys. It only reads.
//   - webhooks keeps the addresses that get the events of buckets, and how far each has acknowledged them.
//
// They change rows only by commands, recall the leases of mounts, and grant none on files.
// The rows of old versions belong to the state machine (meta/versions). HTTP, signatures and XML are in the gateway (s3/gateway).
package s3
