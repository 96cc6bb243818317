package option

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	day = 24 * time.Hour
	// maxDays limits a duration to what an agent accepts.
	maxDays = wire.MaxRetention / day
)

// Days is a duration flag that also accepts a leading number of days, as in 30d or 1d12h.
type Days time.Duration

// Set implements pflag.Value.
func (v *Days) Set(text string) error {
	days, rest, hasDays := strings.Cut(text, "d")
	if !hasDays {
		days = "0"
		rest = text
	} else if rest == "" {
		rest = "0"
	}
	count, daysErr := strconv.ParseUint(days, 10, 16)
	d, err := time.ParseDuration(rest)
	isZero := count == 0 && d == 0
	tooLong := d > (maxDays-time.Duration(count))*day
	if daysErr != nil || err != nil || d < 0 || isZero || tooLong {
		return errors.New("use a time such as 90s, 12h or 30d, which must be more than 0 and at most 3650d")
	}
	*v = Days(time.Duration(count)*day + d)
	return nil
}

// String implements pflag.Value.
func (v *Days) String() string {
	if *v == 0 {
		return "" // The help then shows no default.
	}
	return time.Duration(*v).String()
}

// Type implements pflag.Value.
func (*Days) Type() string { return "duration" }
