package status

import (
	"encoding/json"
	"math"
	"time"
)

// Duration is a [time.Duration] that appears in JSON as a number of milliseconds, with at most
// three decimal places.
type Duration time.Duration

// String formats the duration for people. It rounds to 100 milliseconds below ten seconds, and to
// whole seconds otherwise.
func (d Duration) String() string {
	if time.Duration(d) < 10*time.Second {
		return time.Duration(d).Round(100 * time.Millisecond).String()
	}
	return time.Duration(d).Round(time.Second).String()
}

// MarshalJSON implements [json.Marshaler].
func (d Duration) MarshalJSON() ([]byte, error) {
	return json.Marshal(float64(time.Duration(d).Microseconds()) / 1000)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (d *Duration) UnmarshalJSON(text []byte) error {
	var ms float64
	if err := json.Unmarshal(text, &ms); err != nil {
		return err
	}
	*d = Duration(math.Round(ms*1000)) * Duration(time.Microsecond)
	return nil
}
