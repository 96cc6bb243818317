package runner

import (
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	// maxCheckOutput is how much of a check's output is kept. Docker has the same limit.
	maxCheckOutput = 4096
	// checkCleanUpTime is how long Check waits for the processes of a check to die.
	checkCleanUpTime = time.Second
)

// checkOutput keeps the beginning of a check's output, and discards the rest.
type checkOutput struct{ text []byte }

// Write implements [io.Writer].
func (o *checkOutput) Write(p []byte) (int, error) {
	o.text = append(o.text, p[:min(len(p), maxCheckOutput-len(o.text))]...)
	return len(p), nil
}

// readCheckOutput reads the output of a check in the background. The returned function adds the
// last line that was kept to the error of the check. Call it after the check has ended.
func readCheckOutput(pipe io.ReadCloser) (explain func(error) error) {
	var output checkOutput
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(&output, pipe)
	}()
	return func(err error) error {
		const patience = checkCleanUpTime / 4 // The check may have passed the pipe to a daemon.
		defer time.AfterFunc(patience, func() { _ = pipe.Close() }).Stop()
		<-done
		_ = pipe.Close()
		text := strings.TrimSpace(string(output.text))
		if err == nil || text == "" {
			return err
		}
		return fmt.Errorf("%w: %.200s", err, text[strings.LastIndexByte(text, '\n')+1:])
	}
}
