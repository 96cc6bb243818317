// Package keygen creates the credentials with which the nodes of a cluster authenticate each other,
// and tokens for the HTTP API.
//
// A directory of credentials contains:
//
//	ca.crt, ca.key  the certificate authority (CA); ca.key signs certificates, so store it offline
//	NAME/           the files for one node's machine: ca.crt, tls.crt and tls.key
//
// Special characters in NAME are escaped. Existing files are never overwritten, except when
// certificates are renewed.
package keygen
