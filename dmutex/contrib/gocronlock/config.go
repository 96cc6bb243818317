package gocronlock

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// ErrSkipped means that a tick does not run on this scheduler because another one is responsible
// for it. It is the normal result on all schedulers but one, so a listener that was registered with
// gocron.AfterLockError should ignore it.
var ErrSkipped = errors.New("gocronlock: the tick belongs to another scheduler")

// Config configures a [Locker] or an [Elector]. Name must be equal on all schedulers.
type Config struct {
	// Name identifies the group of schedulers, and is required. The lock of a job is Name, a slash
	// and the job's name. The lock of an Elector is Name.
	Name string
	// Options apply to each lock. For example, [dmutex.WithMaxHold] lets the next run of a Locker
	// start if a job hangs, and [dmutex.WithMaxWait] limits how late a run can start.
	Options []dmutex.Option
	// Attempts limits the runs of a failing job of a Locker, as in [dmutex.Schedule].
	Attempts int
	// RetryDelay is the first delay between those runs, as in [dmutex.Schedule].
	RetryDelay time.Duration
	// Logger receives the failures, which gocron would discard. The default is [slog.Default].
	Logger *slog.Logger
}

func (c *Config) validate() error {
	if c.Name == "" {
		return errors.New("gocronlock: Config.Name is empty: set it to the name of the service")
	}
	return nil
}

// report logs and returns err. A skipped tick and a stopping scheduler are not failures.
func (c *Config) report(message, lock string, err error) error {
	stopping := errors.Is(err, context.Canceled) && !errors.Is(err, dmutex.ErrLost)
	if err != nil && !errors.Is(err, ErrSkipped) && !stopping {
		logger := c.Logger
		if logger == nil {
			logger = slog.Default()
		}
		logger.Warn("gocronlock: "+message, "lock", lock, "error", err)
	}
	return err
}
