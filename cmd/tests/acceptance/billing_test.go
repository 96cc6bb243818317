//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	ossignal "os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

const (
	// billingVariable makes the test binary run as the service of docs/recipes/LEADER.md. Its value is
	// the directory of the election.
	billingVariable = "TEST_BILLING"
	// cleanupTime is how long the service keeps working after SIGTERM.
	cleanupTime = 200 * time.Millisecond
)

// A defect makes the service on one host misbehave for as long as the file HOST.DEFECT exists.
type defect string

const (
	silent      defect = "silent"      // The service accepts requests, and never answers.
	failing     defect = "failing"     // The service answers all requests with status 500.
	silentCheck defect = "silentCheck" // The service answers all requests except its health check.
	lingering   defect = "lingering"   // The service does not exit after SIGTERM.
)

// billingScript starts the service. Its arguments are the directory of the election and the test
// binary.
//
// The service holds a file lock from its first instant until the kernel has closed its files. It
// therefore detects an earlier service that is stopped or still cleans up, without any clock.
const billingScript = `exec 9>>"$1/exclusive"
flock --nonblock 9 || { say overlap; flock 9; }
echo $$ >"$1/$(uname -n).pid"
say in
` + billingVariable + `=$1 exec "$2"`

// billing is the service. It adds these words to the journal: "up" when it listens, "checked" after
// its first successful health check, and "term" on SIGTERM. It exits with 0 on SIGUSR1.
type billing struct {
	dir, host string
	checked   sync.Once
}

func runBilling(dir string) int {
	signals := make(chan os.Signal, 1)
	ossignal.Notify(signals, syscall.SIGTERM, syscall.SIGUSR1)
	host, err := os.Hostname()
	if err != nil {
		log.Fatal(err)
	}
	l, err := net.Listen("tcp", ":8080")
	if err != nil {
		log.Fatal(err)
	}
	b := &billing{dir: dir, host: host}
	b.say("up")
	go http.Serve(l, b)
	if <-signals == syscall.SIGUSR1 {
		return 0
	}
	b.say("term")
	time.Sleep(cleanupTime)
	for b.has(lingering) {
		time.Sleep(10 * time.Millisecond)
	}
	return 0
}

// ServeHTTP responds with the name of the host.
func (b *billing) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	isCheck := r.URL.Path == "/healthz"
	switch {
	case b.has(silent), isCheck && b.has(silentCheck):
		<-r.Context().Done()
	case b.has(failing):
		w.WriteHeader(http.StatusInternalServerError)
	case isCheck:
		w.Header().Set("Content-Length", "0")
		_ = http.NewResponseController(w).Flush() // The check has passed before the journal says so.
		b.checked.Do(func() { b.say("checked") })
	default:
		_, _ = io.WriteString(w, b.host)
	}
}

func (b *billing) has(d defect) bool {
	_, err := os.Stat(d.file(b.dir, b.host))
	return err == nil
}

func (d defect) file(dir, host string) string { return filepath.Join(dir, host+"."+string(d)) }

func (b *billing) say(word string) {
	file, err := os.OpenFile(filepath.Join(b.dir, "journal"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		log.Fatal(err)
	}
	defer file.Close()
	if _, err := fmt.Fprintln(file, word, b.host, 0, time.Now().UnixNano()); err != nil {
		log.Fatal(err)
	}
}
