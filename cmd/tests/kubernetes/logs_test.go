//go:build kubernetes

package kubernetes

import (
	"os"
	"path/filepath"
	"strings"
	"time"
)

// keepLogs links the log of each container into c.logs before kubelet deletes it. The tests read
// these files instead of asking the API server, which cannot reach a partitioned node.
func (c *cluster) keepLogs() {
	c.logs = c.dir + "-logs"
	if err := os.Mkdir(c.logs, 0o700); err != nil {
		c.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ; c.Context().Err() == nil; time.Sleep(200 * time.Millisecond) {
			c.linkLogs()
		}
	}()
	c.Cleanup(func() {
		<-done
		if c.Failed() {
			c.Logf("the logs are in %s; to repeat the test: .ci/kubernetes -run '^%s$'", c.logs, c.Name())
		} else {
			os.RemoveAll(c.logs)
		}
	})
}

// linkLogs names each log NODE_NAMESPACE_POD_UID_CONTAINER_RESTARTS.log.
func (c *cluster) linkLogs() {
	files, _ := filepath.Glob(c.dir + "/n?/var/log/pods/*/*/*.log") // The pattern is valid.
	flatten := strings.NewReplacer(c.dir+"/", "", "/var/log/pods/", "_", "/", "_")
	for _, file := range files {
		_ = os.Link(file, filepath.Join(c.logs, flatten.Replace(file))) // Most links exist already.
	}
}

// output is what one run of a container has printed.
type output struct {
	node, pod string
	lines     []string
}

// outputs returns the output of each run of a container, in the pods whose names match a pattern.
func (c *cluster) outputs(pods, container string) []output {
	c.Helper()
	c.linkLogs()
	files, _ := filepath.Glob(c.logs + "/*_default_" + pods + "_*_" + container + "_*.log") // The pattern is valid.
	var all []output
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			c.Fatal(err)
		}
		name := strings.Split(filepath.Base(file), "_")
		out := output{node: name[0], pod: name[2]}
		for line := range strings.Lines(string(text)) {
			// containerd writes the time, the stream and a flag before each line.
			if fields := strings.SplitN(line, " ", 4); len(fields) == 4 && strings.HasSuffix(line, "\n") {
				out.lines = append(out.lines, strings.TrimSpace(fields[3]))
			}
		}
		all = append(all, out)
	}
	return all
}

// grep returns the lines of a container that contain a text.
func (c *cluster) grep(pods, container, text string) []string {
	c.Helper()
	var found []string
	for _, out := range c.outputs(pods, container) {
		for _, line := range out.lines {
			if strings.Contains(line, text) {
				found = append(found, line)
			}
		}
	}
	return found
}
