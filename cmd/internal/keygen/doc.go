// Package keygen makes the keys by which the nodes of a cluster know each other: a
// certificate authority, and for each node a folder with all that
// its machine needs.
//
// A directory of keys holds
//
//	ca.crt, ca.key  the authority; ca.key makes members, and belongs on none
//	NAME/           what the machine of a member or client gets, NAME escaped:
//	                ca.crt, tls.crt and tls.key
//
// Nothing that exists is written again, except for what is to be renewed.
package keygen
