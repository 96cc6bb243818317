package advice

import (
	"strings"
	"testing"
)

func TestCheckPath(t *testing.T) {
	for path, want := range map[string]string{
		"":                  "",
		"/var/lib/dmutex":   "",
		"My Files/état":     "",
		`C:\Users\O'Neil\$`: "",
		"backup/a~":         "",
		"~root/state":       "expanded",
		"/srv/$USER/state":  "expanded",
		"/srv/$(POD)":       "expanded",
		"“/volume”":         "quot",
		"a\u200cb":          "",
		"/volume\r":         `"/volume\r" contains a carriage return`,
		"/volume\r/dmutex":  "carriage return",
		"/volume\n":         "invisible",
		"\ufeff/volume":     `"\ufeff/volume" contains an invisible`,
		"/volume ":          "space",
		"\u00a0/volume":     "space",
		`"/volume"`:         "quot",
		"'/volume'":         "quot",
		"~":                 "expanded",
		"~/state":           "expanded",
		"$HOME/state":       "expanded",
		"/srv/${NAME}":      "expanded",
	} {
		if err := CheckPath(path); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", path, err, want)
		}
	}
}
