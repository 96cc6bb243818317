// Package ui is the status page of an agent. It consists of HTML, a style sheet and a few ES
// modules that are embedded in the program. The page is read-only, and loads nothing from other
// hosts. It shows the responses of GET /v1/cluster, GET /v1/events and GET /v1/jobs from the agent
// that serves it.
//
// The files contain no secrets, so they are served without the API token. The page asks the user
// for the token that it needs to fetch the data, and keeps it in the session storage of its tab.
//
// This package is not covered by the compatibility promise.
package ui
