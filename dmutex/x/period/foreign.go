package period

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	// systemdForm matches a date or a time of day, as in the OnCalendar of systemd.time(7).
	systemdForm = regexp.MustCompile(`[*\d]-[*\d]+[-~]|[*\d]:[*\d]`)
	zoneWord    = regexp.MustCompile(`^(CRON_)?TZ=|^(?i:UTC|GMT)?[+-]\d`)
	cronTerm    = regexp.MustCompile(`^[*?\d]|^(?i:sun|mon|tue|wed|thu|fri|sat)([-,/#L]|$)`)
)

// explainForeign returns the error for a schedule in the form of another scheduler, or nil.
func explainForeign(text string) error {
	fields := slices.DeleteFunc(strings.Fields(text), zoneWord.MatchString)
	switch {
	case len(fields) > 1 && fields[0] == "@every":
		return fmt.Errorf("%q has the form of robfig/cron: write %q without @every, if it divides a day",
			text, fields[1])
	case slices.ContainsFunc(fields, systemdForm.MatchString):
		return fmt.Errorf("%q has a date or a time of day, like systemd's OnCalendar: name only the period in which "+
			`the job runs once, such as daily or monthly, or the ticks in cron's form, such as "0 6,18 * * *"`, text)
	case len(fields) > cronFields && cronTerm.MatchString(fields[cronFields]):
		return fmt.Errorf("%q has six fields or more, as in Quartz or AWS: a cron expression has five, "+
			"without seconds and years, and Sunday is 0%s", text, suggestFiveFields(fields))
	}
	return nil
}

// suggestFiveFields returns advice with the same ticks as a longer expression, or "" if those are not certain.
func suggestFiveFields(fields []string) string {
	five := fields[1 : cronFields+1]
	isAWS := fields[2] == "?" || fields[4] == "?" // It has years instead of seconds.
	if isAWS {
		five = fields[:cronFields]
	}
	hasSeconds := !isAWS && fields[0] != "0"
	countsFromOne := slices.Contains(fields, "?") && strings.ContainsAny(five[4], "1234567")
	expression := strings.Join(five, " ")
	if _, err := parseCron(expression); err != nil || hasSeconds || countsFromOne {
		return ""
	}
	return fmt.Sprintf("; write %q, followed by the time zone if you need one", expression)
}
