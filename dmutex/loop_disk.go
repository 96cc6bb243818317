package dmutex

import (
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// diskHealth is what the loop knows about the disk of the state directory.
type diskHealth struct {
	writeErr   error        // the result of the last write
	checkErr   error        // the result of the last check for free space
	writeBegan node.Instant // when the outstanding write was requested, or zero if there is none

	appendErr   error        // the result of the last write to the log of values
	appendBegan node.Instant // when the outstanding batch was issued, or zero if there is none
}

// write passes a write that the core has requested to maintainStateDir. It does not block, because
// the core requests no further write before it has learned the result.
func (l *loop) write(state *node.PersistentState) {
	l.disk.writeBegan = l.now
	l.node.state.writes <- state
}

// written reports the result of a write to the core.
func (l *loop) written(err error) {
	l.disk.writeErr = err
	l.disk.writeBegan = 0
	l.core.Written(l.now, err == nil)
}

// append passes a batch of records to maintainLog. It does not block, because the core issues no
// further batch before it has learned the result. For the same reason, the log is not in use now.
func (l *loop) append(batch *value.Batch) {
	write := logWrite{records: batch.Records}
	if l.node.state.store.Log.NeedsRewrite() {
		write = logWrite{records: l.core.Values().Records(), rewrite: true}
	}
	l.disk.appendBegan = l.now
	l.node.state.appends <- write
}
