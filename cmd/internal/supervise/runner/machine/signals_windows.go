package machine

import "syscall"

func isForCommand(sig syscall.Signal) bool { return sig == syscall.SIGHUP }
