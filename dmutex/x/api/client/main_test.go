package client

import (
	"testing"
	"time"
)

// TestMain sets the local time zone, because the scripts compare requests that contain local times.
func TestMain(m *testing.M) {
	time.Local = time.UTC
	m.Run()
}
