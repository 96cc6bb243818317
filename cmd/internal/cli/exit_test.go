package cli

// The exit statuses that the manual promises. The tests repeat the numbers, so that they fail if
// the program changes one.
const (
	exitOK          = 0
	exitFailure     = 1
	exitUsage       = 64
	exitUnavailable = 69
	exitLost        = 70
	exitSteppedDown = 71
	exitUnhealthy   = 72
	exitStoreFull   = 73
	exitBusy        = 75
	exitNoAttempts  = 76
	exitDenied      = 77
	exitOverdue     = 124
	exitCannotRun   = 126
	exitSignal      = 128
)
