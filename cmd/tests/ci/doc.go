// Package ci contains only tests. They check the scripts in .ci, most of whose commands run only at
// night or before a release.
package ci
