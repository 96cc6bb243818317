// Package share divides the resources of an agent among the prefixes of its API tokens.
//
// One rule divides every resource: the API tokens with one prefix may together hold no more of it than
// remains free. One greedy prefix therefore gets half, a second one half of the rest, and no number of
// prefixes gets all. A token without a prefix has no share, and is subject only to the limit of the
// resource. All callers that may only see the status count as one prefix. SECURITY.md lists the resources.
//
// [Usage] applies that rule for an owner that has its own mutex, and a [Pool] also lets calls wait.
// [Permits] give each prefix a fixed number of places instead.
package share
