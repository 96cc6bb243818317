// Package ui is the status page of an agent: HTML, a style sheet and a few ES modules, built
// into the program. The page loads nothing from elsewhere and only reads: it shows what
// GET v1/cluster and v1/events of the same agent say.
//
// Its files hold no secrets, so they are served without the API's token. The data is not: the
// page asks for the token, and keeps it in the session storage of its tab.
package ui
