package cli

// isOwnFolder has nothing to check: users do not share their temporary folders here.
func isOwnFolder(string) bool { return true }
