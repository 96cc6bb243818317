package agent

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/transport/x/tomlfile"
)

// readFile reads the settings in a TOML file. An unknown key is an error, because a misspelled
// setting would otherwise go unnoticed. readFile returns the valid settings together with the
// errors of the others. The map is nil if the file cannot be read or parsed.
func readFile(path string) (map[string]input, error) {
	if path == "" {
		return map[string]input{}, nil
	}
	text, err := tomlfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the configuration: %w", err)
	}
	var values map[string]any
	if err := toml.Unmarshal(text, &values); err != nil {
		if parse, ok := errors.AsType[toml.ParseError](err); ok {
			return nil, fmt.Errorf("%s:%d: this is not valid TOML: %s; "+
				`put strings in quotes, as in name = "a" or peers = ["h1", "h2"]`,
				path, parse.Position.Line, parse.Message)
		}
		return nil, fmt.Errorf("configuration %s: %w", path, err)
	}
	settings := settingFlags()
	inputs := make(map[string]input, len(values))
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(values)) {
		source := fmt.Sprintf("%s:%d: %s", path, lineOf(string(text), key), key)
		setting := settings.Lookup(key)
		if setting == nil {
			errs = append(errs, fmt.Errorf(`%s: no such setting%s; the keys are the flags of "dmutex agent"`,
				source, didYouMean(nearestSetting(key))))
			continue
		}
		value, err := flagText(values[key], setting.Value.Type())
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", source, err))
		}
		inputs[key] = input{text: value, source: source, invalid: err != nil}
	}
	return inputs, errors.Join(errs...)
}

// lineOf returns the line number of a top-level key, which the decoder does not report. It returns
// 1 if it cannot find the key, for example because the key contains escape sequences.
func lineOf(text, key string) int {
	const before, after = `^\s*\[{0,2}\s*["']?`, `["']?\s*[=.\]]`
	pattern := regexp.MustCompile(before + regexp.QuoteMeta(key) + after)
	return max(slices.IndexFunc(strings.Split(text, "\n"), pattern.MatchString), 0) + 1
}

// flagText converts a TOML value to the argument of a flag with the given [pflag.Value] type.
func flagText(value any, flagType string) (string, error) {
	if _, isBool := value.(bool); flagType == "bool" && !isBool {
		return "", errors.New("the value must be a boolean: write true or false without quotes")
	}
	switch value := value.(type) {
	case string:
		return value, nil
	case bool, int64, float64:
		if flagType == "string" || flagType == "list" {
			return "", fmt.Errorf(`the value must be a string: write it in quotes, like "%v"`, value)
		}
		return fmt.Sprint(value), nil
	case []any:
		if flagType != "list" {
			return "", errors.New("the value cannot be an array: remove the brackets")
		}
		return joinArray(value)
	}
	return "", fmt.Errorf("%v is not a string, a number, a boolean or an array of strings", value)
}

// joinArray converts a TOML array of strings to a comma-separated list.
func joinArray(array []any) (string, error) {
	items := make([]string, len(array))
	for i, item := range array {
		text, ok := item.(string)
		if !ok {
			return "", fmt.Errorf(`%v is not a string: write each item in quotes, like "h1.example.net"`, item)
		}
		if strings.Contains(text, ",") {
			return "", fmt.Errorf(`%q has a comma: put each item in its own quotes, like "h1.example.net"`, text)
		}
		items[i] = text
	}
	return strings.Join(items, ","), nil
}

func nearestSetting(text string) string { return console.NearestFlag(settingFlags(), text) }

// suggestVariable suggests a known environment variable that is similar to name. It returns "" if
// there is none.
func suggestVariable(name string) string {
	near := nearestSetting(strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, EnvPrefix), "_", "-")))
	if near == "" {
		return ""
	}
	return didYouMean(Variable(near))
}

func didYouMean(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" (did you mean %s?)", name)
}
