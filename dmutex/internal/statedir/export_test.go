package statedir

// Most tests are in the external test package, because they need package testbed, which imports
// this package.

const (
	NextSuffix = nextSuffix
	HeaderSize = headerSize
	LogSlack   = logSlack
	ChunkSize  = chunkSize
)

var ErrLogMissing = errLogMissing
