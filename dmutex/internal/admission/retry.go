package admission

import "time"

// MinRetryDelay is the shortest result of [RetryDelay].
const MinRetryDelay = 500 * time.Millisecond

// maxRetryDoublings limits how often [RetryDelay] doubles.
const maxRetryDoublings = 3

// RetryDelay returns how long a caller waits before it retries a call that has failed because of
// an overload. The delay doubles with each retry, up to 4 seconds, so that retries do not prolong
// the overload. It is limited to half of waitLeft, which leaves time for the call, but is never
// shorter than [MinRetryDelay].
func RetryDelay(retries int, waitLeft time.Duration) time.Duration {
	delay := MinRetryDelay << min(retries, maxRetryDoublings)
	return max(MinRetryDelay, min(delay, waitLeft/2))
}
