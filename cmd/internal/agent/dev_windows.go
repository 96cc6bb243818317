package agent

// isOwnDir always reports true, because Windows users do not share a temporary directory.
func isOwnDir(string) bool { return true }
