// Package protocol groups the small rules on which two kinds of programs must agree, beyond the messages in proto.
// Released versions follow them too, so none may change its meaning.
//
//   - access decides what a user may do with an inode, as Linux does: modes and ACLs.
//   - format is the newest format level of the metadata.
//   - timeline tells the histories of a cluster apart. Each restore of the metadata begins a new one.
//   - watermark lets a chunk server remember how far the metadata has come.
//   - pieces is the form in which chunk servers keep metadata backups.
//   - mapchange sends the cluster map as changes.
//   - nonce is the number with which a client opens a session.
//   - evicted tells an evicted session from an expired one.
//   - throttle holds a client's requests back while the leader is busy.
//   - allowance keeps a client within its shares of rate limits.
//   - receiver is the address of a webhook, with its token.
//   - redundancy says how safe rewritten bytes must stay.
//
// They import neither side.
package protocol
