// Package auth decides who the caller of a request is, and what it may do.
//
// [Tokens] has the agent's API tokens, and identifies a [Caller] by its token or by the user of its
// connection (local.go). The server then asks that caller whether it meets the [Need] of a route.
//
// A token that is removed from the list is revoked. Its blocking calls then fail, and its leases end within
// one lease TTL, unless a valid token renews them. A token that is replaced by a new one with the same
// prefix is retired first, because its callers may receive the new token later than the agent. A retired
// token is valid only for existing leases.
package auth
