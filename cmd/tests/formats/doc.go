// Package formats contains only tests. They search the source of the dmutex program for the
// constants, JSON keys and hashes that another version may read, and require a pin for each.
package formats
