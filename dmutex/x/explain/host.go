package explain

import (
	"fmt"
	"strings"
)

// suffixDigits makes a collision unlikely even among 10,000 clients with one host name.
const suffixDigits = 12

// Suffix returns the text that follows the host name in the default name of a client.
func Suffix(random uint64) string {
	return fmt.Sprintf("~%0*x", suffixDigits, random%(1<<(4*suffixDigits)))
}

// Host returns the name of a node without its [Suffix].
func Host(node string) string {
	host, digits, _ := strings.Cut(node, "~")
	if host != "" && len(digits) == suffixDigits && strings.Trim(digits, "0123456789abcdef") == "" {
		return host
	}
	return node
}
