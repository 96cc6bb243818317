//go:build !linux

package fleet

import "errors"

func newHosts(*Config) (network, error) {
	return nil, errors.New("network namespaces require Linux")
}
