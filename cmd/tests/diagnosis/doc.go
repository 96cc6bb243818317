// Package diagnosis has only tests. They give a cluster a known problem in virtual time, and read
// every output: the commands, the status for the page, the errors of the library, and the log. Each
// output must name that problem first, and must claim no other cause.
package diagnosis
