// Package option defines the flags and the arguments that several commands of dmutex share. Its
// errors carry their exit status.
package option
